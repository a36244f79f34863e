//! Counters, gauges and histograms, which reach a recorder of the crate `metrics` in version 0.25 or 0.24.
//!
//! Each version of that crate has its own global recorder. Programs that were written against earlier releases of this
//! workspace use 0.24, and would otherwise lose their metrics without an error.
//!
//! The macros take the same arguments as those of `metrics`, and may evaluate them twice.

mod forward;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

#[doc(hidden)]
pub use {::metrics as new, metrics_0_24 as old};

/// Whether the global recorder of 0.24 forwards to that of 0.25.
static IS_FORWARDED: AtomicBool = AtomicBool::new(false);

/// Makes `recorder` the global recorder of both versions.
///
/// # Errors
/// Returns an error if either version already has a global recorder.
pub fn install(recorder: impl new::Recorder + Send + Sync + 'static) -> Result<(), String> {
    let recorder = Arc::new(recorder);
    new::set_global_recorder(Arc::clone(&recorder)).map_err(|error| error.to_string())?;
    old::set_global_recorder(forward::Forward(recorder)).map_err(|error| error.to_string())?;
    IS_FORWARDED.store(true, Ordering::Relaxed);
    Ok(())
}

/// Registers a metric with 0.24, unless the same recorder would then receive each value twice.
#[doc(hidden)]
pub fn unless_forwarded<T>(register: impl FnOnce() -> T) -> Option<T> {
    (!IS_FORWARDED.load(Ordering::Relaxed)).then(register)
}

/// Defines a metric whose methods call the handles of both versions.
macro_rules! handle {
    ($(#[$doc:meta])* $name:ident { $($method:ident($value:ty);)* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug)]
        pub struct $name(#[doc(hidden)] pub new::$name, #[doc(hidden)] pub Option<old::$name>);

        impl $name {
            $(
                #[doc = concat!("Calls `", stringify!($method), "` for each recorder.")]
                #[inline]
                pub fn $method(&self, value: $value) {
                    self.0.$method(value);
                    if let Some(old) = &self.1 {
                        old.$method(value);
                    }
                }
            )*
        }
    };
}

handle! {
    /// A count that only grows.
    Counter { increment(u64); }
}

handle! {
    /// A value that rises and falls.
    Gauge { increment(f64); decrement(f64); set(f64); }
}

handle! {
    /// A distribution of durations.
    Histogram { record(Duration); }
}

/// Calls the macro `$kind` of both versions, and returns a `$handle`.
#[doc(hidden)]
#[macro_export]
macro_rules! __register {
    ($handle:ident, $kind:ident, $($argument:tt)*) => {
        $crate::metrics::$handle(
            $crate::metrics::new::$kind!($($argument)*),
            $crate::metrics::unless_forwarded(|| $crate::metrics::old::$kind!($($argument)*)),
        )
    };
}

/// Registers a [`Counter`].
#[doc(hidden)]
#[macro_export]
macro_rules! __counter {
    ($($argument:tt)*) => { $crate::__register!(Counter, counter, $($argument)*) };
}

/// Registers a [`Gauge`].
#[doc(hidden)]
#[macro_export]
macro_rules! __gauge {
    ($($argument:tt)*) => { $crate::__register!(Gauge, gauge, $($argument)*) };
}

/// Registers a [`Histogram`].
#[doc(hidden)]
#[macro_export]
macro_rules! __histogram {
    ($($argument:tt)*) => { $crate::__register!(Histogram, histogram, $($argument)*) };
}

/// Runs calls of `describe_counter!`, `describe_gauge!` and `describe_histogram!` for both versions.
#[doc(hidden)]
#[macro_export]
macro_rules! __describe {
    ($($call:tt)*) => {{
        {
            use $crate::metrics::new::*;
            $($call)*
        }
        {
            use $crate::metrics::old::*;
            $($call)*
        }
    }};
}

#[doc(inline)]
pub use {
    __counter as counter, __describe as describe, __gauge as gauge, __histogram as histogram,
};

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::*;

    /// The steps share one test, because the installation lasts as long as the process.
    #[test]
    fn each_version_receives_each_value_once() {
        let record = || {
            describe! { describe_gauge!("holds", Unit::Count, "Locks that are held"); }
            counter!("calls", "outcome" => "refused").increment(2);
            gauge!("holds").increment(3.0);
            histogram!("seconds").record(Duration::from_secs(4));
        };
        let expect = |page: String, lines: &[&str]| {
            for line in lines {
                assert!(page.lines().any(|it| it == *line), "no {line:?} in {page}");
            }
        };
        let recorded = [
            "# HELP holds Locks that are held",
            "calls{outcome=\"refused\"} 2",
            "holds 3",
            "seconds_sum 4",
        ];

        let recorder = PrometheusBuilder::new().build_recorder();
        new::with_local_recorder(&recorder, record);
        expect(recorder.handle().render(), &recorded);

        let recorder = PrometheusBuilder::new().build_recorder();
        let page = recorder.handle();
        old::with_local_recorder(&forward::Forward(recorder), record);
        expect(page.render(), &recorded);

        let recorder = PrometheusBuilder::new().build_recorder();
        let page = recorder.handle();
        install(recorder).unwrap();
        record();
        old::counter!("own").absolute(5);
        expect(page.render(), &recorded);
        expect(page.render(), &["own 5"]);
    }
}
