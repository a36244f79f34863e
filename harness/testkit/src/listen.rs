//! Captures the output of a running process.

use std::io::{BufRead, BufReader, Read};
use std::sync::{Arc, Mutex};

/// Collects the lines of `out` on a background thread, until the end of the stream.
pub fn listen(out: impl Read + Send + 'static) -> Arc<Mutex<String>> {
    let said = Arc::new(Mutex::new(String::new()));
    let heard = Arc::clone(&said);
    std::thread::spawn(move || {
        for line in BufReader::new(out).lines().map_while(Result::ok) {
            heard.lock().expect("no thread panics").push_str(&(line + "\n"));
        }
    });
    said
}
