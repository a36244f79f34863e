//! A process-wide `tracing` subscriber that captures the events of a single target.

use std::fmt;
use std::sync::{Condvar, Mutex, Once, PoisonError};

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Subscriber};

/// Records each event and span of the target as a line with the level and the fields.
struct News(&'static str);

static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// A thread that logs a line containing this text blocks until the text is cleared.
static BLOCKING: (Mutex<Option<String>>, Condvar) = (Mutex::new(None), Condvar::new());

/// Blocks the threads that log a line with `part`, as a full pipe would. `None` releases them.
pub fn block(part: Option<String>) {
    *BLOCKING.0.lock().unwrap_or_else(PoisonError::into_inner) = part;
    BLOCKING.1.notify_all();
}

struct Line(String);

impl Line {
    fn keep(self) {
        let part = BLOCKING.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_blocked =
            |part: &mut Option<String>| part.as_ref().is_some_and(|it| self.0.contains(it));
        drop(BLOCKING.1.wait_while(part, is_blocked));
        LINES.lock().unwrap_or_else(PoisonError::into_inner).push(self.0);
    }
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.0.push_str(&format!(" {field}={value:?}"));
    }
}

impl Subscriber for News {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        metadata.target() == self.0
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let metadata = span.metadata();
        let mut line = Line(format!("{} span={}", metadata.level(), metadata.name()));
        span.record(&mut line);
        line.keep();
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut line = Line(event.metadata().level().to_string());
        event.record(&mut line);
        line.keep();
    }

    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// Starts capturing the events of `target` for [`told`]. Only the first call in a process has an effect.
pub fn listen(target: &'static str) {
    static LISTENS: Once = Once::new();
    LISTENS.call_once(|| {
        tracing::subscriber::set_global_default(News(target)).expect("no other subscriber");
    });
}

/// Returns the last captured line that contains all of `parts`.
pub fn told(parts: &[&str]) -> Option<String> {
    let lines = LINES.lock().unwrap_or_else(PoisonError::into_inner);
    lines.iter().rfind(|line| parts.iter().all(|part| line.contains(part))).cloned()
}
