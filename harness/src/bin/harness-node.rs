//! The node binary that this crate's tests start. It can run any implementation in this workspace; see
//! [`become_node`](harness::processes::become_node).

use std::process::ExitCode;

use cluster::command::complain;

fn main() -> ExitCode {
    harness::processes::become_node();
    complain!("this program is started by tests and configured through environment variables");
    ExitCode::from(2)
}
