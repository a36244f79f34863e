//! Writes metrics in Prometheus's text format. Every metric goes through a [`recorder`] and [`render`].

use metrics::{counter, describe_counter, describe_gauge, gauge, with_local_recorder};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle, PrometheusRecorder};

use super::catalog::{Kind, clearer_name, describe};
use crate::NodeId;

/// The upper bounds of the buckets of all histograms, in seconds.
const BUCKETS: [f64; 17] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0, 30.0,
];

/// Returns a new recorder. Buckets are set because the exporter would otherwise write histograms as summaries.
pub(crate) fn recorder() -> PrometheusRecorder {
    PrometheusBuilder::new().set_buckets(&BUCKETS).expect("there are buckets").build_recorder()
}

/// Returns the metrics of a recorder, sorted by name.
pub(crate) fn render(recorder: &PrometheusHandle) -> String {
    let text = recorder.render();
    let mut families: Vec<_> = text.split_terminator("\n\n").collect();
    families.sort_unstable();
    families.into_iter().flat_map(|family| [family, "\n"]).collect()
}

/// Renders the current `samples` of `node`, adding the prefix `cluster_` to each name.
pub(crate) fn render_samples(node: NodeId, samples: impl Iterator<Item = (String, u64)>) -> String {
    // Use a fresh recorder, so that the page omits values that the node did not report this time.
    let recorder = recorder();
    let labels = [("node", node.to_string())];
    let samples = samples.flat_map(|(name, value)| {
        let name = name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
        clearer_name(&name).map(str::to_owned).into_iter().chain([name]).map(move |it| (it, value))
    });
    with_local_recorder(&recorder, || {
        for (name, value) in samples {
            let (kind, help) = describe(&name);
            let name = format!("cluster_{name}");
            match kind {
                Kind::Counter => {
                    describe_counter!(name.clone(), help);
                    counter!(name, &labels).absolute(value);
                }
                Kind::Gauge => {
                    describe_gauge!(name.clone(), help);
                    gauge!(name, &labels).set(value as f64);
                }
            }
        }
    });
    render(&recorder.handle())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renamed_metrics_have_both_names() {
        let samples = [("log entries".to_owned(), 7), ("counts".to_owned(), 1)];
        let page = render_samples(NodeId::new(1), samples.into_iter());
        for (name, value) in [("log_entries", 7), ("last_index", 7), ("counts", 1), ("is_voter", 1)]
        {
            assert!(page.contains(&format!("cluster_{name}{{node=\"n1\"}} {value}\n")), "{page}");
        }
    }
}
