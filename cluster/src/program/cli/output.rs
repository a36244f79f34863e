//! Output that does not block its writers when nothing reads it.

#![allow(clippy::disallowed_methods, reason = "a simulated process prints directly")]

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use super::Failure;
use crate::runtime::{lock, spawn_thread};

/// The capacity of a queue, in bytes.
const QUEUED_MAX: usize = 1 << 20;
/// A write that takes longer than this means that the reader has stopped.
const STALL: Duration = Duration::from_secs(1);
/// The longest wait for a reader that is slow, but has not stopped.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before a write to a full non-blocking stream is retried.
const RETRY: Duration = Duration::from_millis(10);

/// The queue of standard error, once [`detach_stderr`] has been called.
static STDERR: OnceLock<Output> = OnceLock::new();

/// Routes all further panic messages and [`complain!`](crate::complain) output through a queue, and returns that queue.
pub(super) fn detach_stderr() -> Result<&'static Output, Failure> {
    if let Some(stderr) = STDERR.get() {
        return Ok(stderr);
    }
    let output = Output::start("stderr", io::stderr())?;
    let stderr = STDERR.get_or_init(|| output);
    // The default hook writes on the panicking thread, which would then hang instead of unwinding.
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let mut text = format!("thread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
        let backtrace = std::backtrace::Backtrace::capture();
        if backtrace.status() == std::backtrace::BacktraceStatus::Captured {
            text += &format!("stack backtrace:\n{backtrace}");
        }
        stderr.push(text);
        // Flush only if the process is about to exit. Other threads may catch the panic and continue serving.
        if cfg!(panic = "abort") || thread.name() == Some("main") {
            stderr.flush();
        }
    }));
    Ok(stderr)
}

/// Returns the queue of standard error, if `detach_stderr` has been called.
pub(crate) fn detached_stderr() -> Option<&'static Output> {
    STDERR.get()
}

/// A bounded queue of lines, and a thread that writes them to a stream. The thread runs until the process exits.
///
/// A full queue drops its oldest lines, because the latest ones explain why a process exits.
#[derive(Clone)]
pub(crate) struct Output(Arc<Shared>);

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    pushed: Condvar,
    written: Condvar,
}

#[derive(Default)]
struct Queue {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// The number of the last line that was pushed, starting at 1.
    last_pushed: u64,
    /// The number of the last line whose write has ended.
    last_written: u64,
    /// The number of lines that were dropped, or whose write failed.
    dropped: u64,
    /// The start of the write in progress.
    writing_since: Option<Instant>,
}

pub(super) struct FlushOnDrop(pub(super) Output);

impl Output {
    pub(super) fn start(name: &str, stream: impl Write + Send + 'static) -> Result<Self, Failure> {
        let shared = Arc::new(Shared::default());
        let own = Arc::clone(&shared);
        let thread = spawn_thread(name, Box::new(move || own.write_to(stream)));
        thread.map_err(Failure::system("start a thread"))?;
        Ok(Self(shared))
    }

    /// Queues `line`, which includes its line ending. Never waits for the stream.
    pub(crate) fn push(&self, line: impl Into<Vec<u8>>) {
        let line = line.into();
        let mut queue = lock(&self.0.queue);
        while queue.bytes + line.len() > QUEUED_MAX && queue.pop().is_some() {
            queue.dropped += 1;
        }
        queue.bytes += line.len();
        queue.last_pushed += 1;
        queue.lines.push_back(line);
        self.0.pushed.notify_one();
    }

    /// Waits until the queued lines are written. Gives up when the reader has stopped, or after a few seconds.
    pub(crate) fn flush(&self) {
        let deadline = Instant::now() + FLUSH_TIMEOUT;
        let mut queue = lock(&self.0.queue);
        let last = queue.last_pushed;
        while queue.last_written < last {
            let now = Instant::now();
            let stalled_at = queue.writing_since.unwrap_or(now) + STALL;
            let left = stalled_at.min(deadline).saturating_duration_since(now);
            if left.is_zero() {
                return;
            }
            let waited = self.0.written.wait_timeout(queue, left);
            queue = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Returns the number of lines that did not reach the stream.
    pub(super) fn dropped(&self) -> u64 {
        lock(&self.0.queue).dropped
    }
}

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        self.0.flush();
    }
}

impl Queue {
    /// Removes the oldest line, and returns it with its number.
    fn pop(&mut self) -> Option<(u64, Vec<u8>)> {
        let line = self.lines.pop_front()?;
        self.bytes -= line.len();
        Some((self.last_pushed - self.lines.len() as u64, line))
    }
}

impl Shared {
    fn write_to(&self, mut stream: impl Write) {
        let mut reported = 0;
        let mut queue = lock(&self.queue);
        loop {
            let Some((number, line)) = queue.pop() else {
                queue = self.pushed.wait(queue).unwrap_or_else(PoisonError::into_inner);
                continue;
            };
            let unreported = queue.dropped - reported;
            queue.writing_since = Some(Instant::now());
            drop(queue);
            if unreported > 0 {
                let notice =
                    format!("WARN {unreported} log lines were dropped: the output was blocked\n");
                if write_all(&mut stream, notice.as_bytes()).is_ok() {
                    reported += unreported;
                }
            }
            let failed = write_all(&mut stream, &line).is_err();
            queue = lock(&self.queue);
            queue.dropped += u64::from(failed);
            (queue.last_written, queue.writing_since) = (number, None);
            self.written.notify_all();
        }
    }
}

/// Like [`Write::write_all`], but also for a stream that another process has made non-blocking.
fn write_all(stream: &mut impl Write, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match stream.write(bytes) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => bytes = &bytes[count..],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => std::thread::sleep(RETRY),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn a_blocked_stream_drops_and_counts_the_oldest_lines() {
        for is_nonblocking in [false, true] {
            let (reader, writer) = UnixStream::pair().expect("a socket pair");
            writer.set_nonblocking(is_nonblocking).expect("a socket");
            reader.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
            let output = Output::start("test", writer).expect("a thread");
            let total = 4000;
            (0..total).for_each(|number| output.push(format!("{number:01000}\n")));
            output.push("last\n");
            output.flush();
            assert!(lock(&output.0.queue).bytes <= QUEUED_MAX);
            let (mut numbers, mut reported) = (Vec::<u64>::new(), 0);
            let lines = BufReader::new(reader).lines().map(|line| line.expect("a line"));
            for line in lines.take_while(|line| line != "last") {
                match line.split(' ').nth(1) {
                    Some(count) => reported += count.parse::<u64>().expect("a count"),
                    None => numbers.push(line.parse().expect("a whole line")),
                }
            }
            assert!(reported > 0 && numbers.is_sorted());
            assert_eq!((reported, numbers.len() as u64), (output.dropped(), total - reported));
            assert_eq!(numbers.last(), Some(&(total - 1)));
        }
    }

    /// Runs itself as a child process, because the panic hook is global.
    #[test]
    fn a_panic_is_reported_without_waiting_for_standard_error() {
        const CHILD: &str = "OUTPUT_TEST_CHILD";
        if std::env::var_os(CHILD).is_some() {
            let _flush = FlushOnDrop(detach_stderr().expect("a thread").clone());
            // The message is longer than a pipe holds.
            let panics = std::thread::spawn(|| panic!("{}end", " ".repeat(QUEUED_MAX / 2)));
            assert!(panics.join().is_err());
            return crate::say!("unwound").expect("a reader");
        }
        let mut command = std::process::Command::new(std::env::current_exe().expect("a program"));
        command.args(["--nocapture", "a_panic_is_reported_without"]).env(CHILD, "1");
        let (mut reader, writer) = UnixStream::pair().expect("a socket pair");
        let (stderr_reader, stderr) = io::pipe().expect("a pipe");
        command.stdout(std::os::fd::OwnedFd::from(writer)).stderr(stderr);
        let mut child = command.spawn().expect("it starts");
        drop(command);
        reader.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
        let mut lines = BufReader::new(&mut reader).lines().map_while(Result::ok);
        let has_unwound = lines.any(|line| line.contains("unwound"));
        let said = io::read_to_string(stderr_reader).expect("text");
        let status = child.wait().expect("it exits");
        assert!(has_unwound && status.success());
        assert!(said.contains(" panicked at "), "{}", said.trim());
    }

    #[test]
    fn failed_writes_count_as_dropped() {
        let (reader, writer) = UnixStream::pair().expect("a socket pair");
        writer.shutdown(std::net::Shutdown::Write).expect("a socket");
        let output = Output::start("test", writer).expect("a thread");
        output.push("lost\n");
        let timeout = Duration::from_secs(60);
        let pending = |queue: &mut Queue| queue.last_written == 0;
        drop(output.0.written.wait_timeout_while(lock(&output.0.queue), timeout, pending));
        assert_eq!(output.dropped(), 1);
        drop(reader);
    }
}
