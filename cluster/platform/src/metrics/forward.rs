//! A recorder of `metrics` 0.24 that forwards to a recorder of 0.25.

use std::sync::Arc;

use super::{new, old};

pub(super) struct Forward<R>(pub(super) R);

/// Implements the two methods of the recorder for one kind of metric.
macro_rules! kind {
    ($handle:ident, $describe:ident, $register:ident) => {
        fn $describe(&self, name: old::KeyName, unit: Option<old::Unit>, help: old::SharedString) {
            let name = name.as_str().to_owned().into();
            let unit = unit.and_then(|unit| new::Unit::from_string(unit.as_str()));
            self.0.$describe(name, unit, help.into_owned().into());
        }

        fn $register(&self, key: &old::Key, from: &old::Metadata<'_>) -> old::$handle {
            // The Prometheus exporter ignores the level.
            let from = new::Metadata::new(from.target(), new::Level::INFO, from.module_path());
            let handle = self.0.$register(&convert(key), &from);
            old::$handle::from_arc(Arc::new(Handle(handle)))
        }
    };
}

impl<R: new::Recorder> old::Recorder for Forward<R> {
    kind!(Counter, describe_counter, register_counter);
    kind!(Gauge, describe_gauge, register_gauge);
    kind!(Histogram, describe_histogram, register_histogram);
}

fn convert(key: &old::Key) -> new::Key {
    let labels = key.labels().map(|it| new::Label::new(it.key().to_owned(), it.value().to_owned()));
    new::Key::from_parts(key.name().to_owned(), labels.collect::<Vec<_>>())
}

/// A handle of 0.25 that serves as one of 0.24.
struct Handle<T>(T);

impl old::CounterFn for Handle<new::Counter> {
    fn increment(&self, value: u64) {
        self.0.increment(value);
    }

    fn absolute(&self, value: u64) {
        self.0.absolute(value);
    }
}

impl old::GaugeFn for Handle<new::Gauge> {
    fn increment(&self, value: f64) {
        self.0.increment(value);
    }

    fn decrement(&self, value: f64) {
        self.0.decrement(value);
    }

    fn set(&self, value: f64) {
        self.0.set(value);
    }
}

impl old::HistogramFn for Handle<new::Histogram> {
    fn record(&self, value: f64) {
        self.0.record(value);
    }
}
