//! Runs the threads of a run as coroutines on one real thread. A change of turns therefore needs no system call.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use generator::{Generator, Gn};
use platform::kernel::{Kernel, Thread};

/// The size of a stack in words. The standard library gives a real thread the same 2 MiB.
const STACK_WORDS: usize = (2 << 20) / size_of::<usize>();

/// Yields `false` at the end of a turn, and returns `true` at the end of its task.
type Coroutine = Generator<'static, (), bool>;

/// A thread before its first turn.
pub(crate) struct Start {
    pub(crate) kernel: Arc<dyn Kernel>,
    pub(crate) task: Box<dyn FnOnce() + Send>,
}

/// The started threads of a run, by their ids.
#[derive(Default)]
pub(crate) struct Coroutines {
    running: BTreeMap<usize, (Coroutine, Rc<Thread>)>,
    /// The finished coroutines, whose stacks are reused.
    finished: Vec<Coroutine>,
}

impl Coroutines {
    pub(crate) fn add(&mut self, id: usize, Start { kernel, task }: Start) {
        let body = move || {
            task();
            true
        };
        let coroutine = match self.finished.pop() {
            Some(mut finished) => {
                finished.init_code(body);
                finished
            }
            None => Gn::new_opt(STACK_WORDS, body),
        };
        self.running.insert(id, (coroutine, Thread::new(kernel)));
    }

    /// Runs the thread `id` until it calls [`suspend`] or finishes. Returns `true` if it has finished.
    pub(crate) fn resume(&mut self, id: usize) -> bool {
        let (coroutine, thread) = self.running.get_mut(&id).expect("the thread has been added");
        let has_finished = thread.enter(|| coroutine.resume()) != Some(false);
        if has_finished {
            self.finished.extend(self.running.remove(&id).map(|it| it.0));
        }
        has_finished
    }
}

impl Drop for Coroutines {
    /// Leaks the threads that remain after a stuck run or a panic. Their destructors could wait for each other.
    fn drop(&mut self) {
        std::mem::forget(std::mem::take(&mut self.running));
    }
}

/// Ends the turn of the current thread, and returns at the start of its next turn.
pub(crate) fn suspend() {
    #[expect(
        deprecated,
        reason = "the replacement needs a handle, which a system call does not receive"
    )]
    generator::yield_with(false);
}
