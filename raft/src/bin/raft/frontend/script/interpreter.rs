//! The main loop of a process that runs scripts.

use std::cell::RefCell;
use std::io;
use std::os::fd::AsFd;
use std::rc::Rc;

use anyhow::anyhow;

use super::protocol::{Channel, Order, Report, Returned};
use super::sandbox::{Prelude, Sandbox};
use super::view::View;

/// The size of the native stack. A script that overflows it aborts this process.
const STACK: usize = 8 << 20;

/// Runs the scripts that arrive on standard output, which is a socket, until standard input is closed.
pub(crate) fn serve() -> anyhow::Result<()> {
    // A stack overflow must not write a core file. If the limit cannot be set, scripts still work.
    let _ = rlimit::Resource::CORE.set(0, 0);
    let channel = Channel::new(io::stdout().as_fd().try_clone_to_owned()?.into());
    std::thread::Builder::new().stack_size(STACK).spawn(move || {
        // The node notices the exit, and reports it to the client.
        let _ = std::panic::catch_unwind(|| run_scripts(channel));
        std::process::exit(1);
    })?;
    io::copy(&mut io::stdin(), &mut io::sink())?;
    Ok(())
}

fn run_scripts(channel: Channel) -> anyhow::Result<()> {
    let broken = |error: mlua::Error| anyhow!("{error}");
    let view = Rc::new(RefCell::new(View::new(channel)));
    let prelude = Prelude::compile().map_err(broken)?;
    loop {
        // Each script gets a new Lua state, which is created while the node commits the previous script.
        let sandbox = Sandbox::new(&prelude, &view).map_err(broken)?;
        let order = view.borrow_mut().channel.receive()?;
        let report = match order {
            Order::Compile(source) => {
                sandbox.compile(&source).map(|_| Report::Done(Returned::Nil, Vec::new()))
            }
            Order::Run(job, loaded) => sandbox.compile(&job.source).map(|script| {
                view.borrow_mut().begin(&job, script.is_read_only, loaded);
                let result = sandbox.run(&script, &job);
                let writes = view.borrow_mut().end();
                match result {
                    Ok(returned) => Report::Done(returned, writes),
                    Err(error) => Report::Done(Returned::Error(error), Vec::new()),
                }
            }),
            Order::Resume(_) => return Err(anyhow!("no script is running")),
        };
        view.borrow_mut().channel.send(&report.unwrap_or_else(Report::Invalid))?;
    }
}
