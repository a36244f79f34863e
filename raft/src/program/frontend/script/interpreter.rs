//! The main loop of a process that runs scripts.

#![allow(clippy::disallowed_methods, reason = "it runs in a child process")]

use std::cell::RefCell;
use std::io;
use std::os::fd::AsFd;
use std::rc::Rc;
use std::time::Duration;

use anyhow::anyhow;

use super::protocol::{Channel, Job, Order, Report, Returned};
use super::sandbox::{Prelude, Sandbox};
use super::view::View;
use crate::program::frontend::batch_bytes_max;

/// The size of the native stack. A script that overflows it aborts this process.
const STACK: usize = 8 << 20;
/// The time after which a batch starts no more scripts. It is well below the time limit of a batch.
const TIME_SLICE: Duration = Duration::from_millis(100);

/// Runs the scripts that arrive on standard output, which is a socket, until standard input is closed.
pub(crate) fn serve() -> anyhow::Result<()> {
    // A stack overflow must not write a core file. If the limit cannot be set, scripts still work.
    let _ = rlimit::Resource::CORE.set(0, 0);
    let channel = Channel::new(io::stdout().as_fd().try_clone_to_owned()?.into());
    std::thread::Builder::new().stack_size(STACK).spawn(move || {
        // The node notices the exit, and reports it to the client.
        let _ = std::panic::catch_unwind(|| run_scripts(channel, TIME_SLICE));
        std::process::exit(1);
    })?;
    io::copy(&mut io::stdin(), &mut io::sink())?;
    Ok(())
}

/// Runs the scripts that arrive on `channel` on a thread outside the simulation, until the channel is closed. Scripts
/// take no virtual time, so no time slice ends.
pub(super) fn serve_simulated(channel: Channel) -> io::Result<()> {
    let run = move || run_scripts(channel, Duration::MAX);
    std::thread::Builder::new().stack_size(STACK).spawn(run).map(drop)
}

fn run_scripts(channel: Channel, time_slice: Duration) -> anyhow::Result<()> {
    let broken = |error: mlua::Error| anyhow!("{error}");
    let view = Rc::new(RefCell::new(View::new(channel)));
    let prelude = Prelude::compile().map_err(broken)?;
    let sandbox = Sandbox::new(&prelude, &view).map_err(broken)?;
    let mut interpreter = Interpreter { prelude, view: Rc::clone(&view), sandbox, time_slice };
    loop {
        let order = view.borrow_mut().channel.receive()?;
        let report = match order {
            Order::Compile(source) => {
                let result = interpreter.sandbox.compile(&source).map(|_| Returned::Nil);
                interpreter.clean_up().map_err(broken)?;
                Report::Done(vec![result], Vec::new())
            }
            Order::Run(settings, jobs, loaded) => {
                view.borrow_mut().begin_batch(settings, loaded);
                interpreter.run(&jobs, settings.value_max).map_err(broken)?
            }
            Order::Resume(_) => return Err(anyhow!("no script is running")),
        };
        view.borrow_mut().channel.send(&report)?;
        view.borrow_mut().end_batch();
    }
}

struct Interpreter {
    prelude: Prelude,
    view: Rc<RefCell<View>>,
    sandbox: Sandbox,
    time_slice: Duration,
}

impl Interpreter {
    /// Runs `jobs` in order, until they have used up the time slice or have produced enough data for a log entry.
    fn run(&mut self, jobs: &[Job], value_max: u32) -> mlua::Result<Report> {
        let begun = platform::now();
        let (mut results, mut bytes) = (Vec::new(), 0);
        for job in jobs {
            let result = self.sandbox.compile(&job.source).map(|script| {
                self.view.borrow_mut().begin_script(script.is_read_only);
                let returned = self.sandbox.run(&script, job, value_max);
                bytes += self.view.borrow_mut().end_script(returned.is_ok());
                returned.unwrap_or_else(Returned::Error)
            });
            self.clean_up()?;
            bytes += postcard::serialized_size(&result).unwrap_or(batch_bytes_max());
            results.push(result);
            // Discarded writes stay in the view, where no other script may see them.
            if self.view.borrow().effects.has_discarded()
                || bytes >= batch_bytes_max()
                || platform::since(begun) >= self.time_slice
            {
                break;
            }
        }
        Ok(Report::Done(results, std::mem::take(&mut self.view.borrow_mut().effects).into_writes()))
    }

    /// Replaces the Lua state if the next script could observe the previous one. A new state costs as much as many
    /// short scripts.
    fn clean_up(&mut self) -> mlua::Result<()> {
        if !self.sandbox.is_reusable() {
            self.sandbox = Sandbox::new(&self.prelude, &self.view)?;
        }
        Ok(())
    }
}
