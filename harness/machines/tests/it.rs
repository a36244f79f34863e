//! Checks that the simulated machines are as harsh as real ones.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use machines::{Exit, Machine, Tree, World, simulate};
use platform::fs::{self, File, Mode};
use platform::thread::{JoinHandle, is_panicking, sleep, spawn};

const MINUTE: Duration = Duration::from_secs(60);

fn in_world<T: Send + 'static>(seed: u64, control: impl FnOnce(&World) -> T + Send + 'static) -> T {
    simulate(seed, control).expect("no thread hangs").output
}

fn run(machine: &Machine, task: fn() -> std::io::Result<()>) -> Option<Exit> {
    machine.spawn(&["task"], move || u8::from(task().is_err())).wait(MINUTE)
}

/// Returns the states in which power losses leave the file `/file` after `task`.
fn after_power_loss(task: fn() -> std::io::Result<()>) -> BTreeSet<Option<Vec<u8>>> {
    let attempt = move |world: &World| {
        let machine = world.add_machine();
        assert_eq!(run(&machine, task), Some(Exit::Code(0)));
        machine.power_off();
        machine.copy("/file").map(|tree| match tree {
            Tree::File(bytes) => bytes,
            other => panic!("{other:?} is no file"),
        })
    };
    (0..64).map(|seed| in_world(seed, attempt)).collect()
}

fn create(bytes: &[u8]) -> std::io::Result<File> {
    let file = File::open(Path::new("/file"), Mode::Create)?;
    file.write_at(0, bytes)?;
    file.sync()?;
    Ok(file)
}

#[test]
fn file_is_durable_only_after_a_sync_of_its_directory() {
    let kept = Some(b"data".to_vec());
    assert_eq!(after_power_loss(|| create(b"data").map(drop)), [None, kept.clone()].into());
    let synced = after_power_loss(|| create(b"data").and_then(|_| fs::sync_dir(Path::new("/"))));
    assert_eq!(synced, [kept].into());
}

#[test]
fn directories_of_a_killed_process_become_durable_in_the_next_attempt() {
    for seed in 0..64 {
        let survives = in_world(seed, move |world| {
            let machine = world.add_machine();
            let create = || fs::create_dir_all(Path::new("/a/b"));
            let first = machine.spawn(&["mkdir"], move || u8::from(create().is_err()));
            first.kill_after_writes(Some(seed as u32 % 8));
            first.wait(MINUTE);
            assert_eq!(run(&machine, create), Some(Exit::Code(0)));
            machine.power_off();
            machine.copy("/a/b").is_some()
        });
        assert!(survives, "seed {seed}");
    }
}

#[test]
fn power_loss_keeps_any_subset_of_the_unsynced_sectors() {
    let states = after_power_loss(|| {
        let file = create(&[0; 1024])?;
        fs::sync_dir(Path::new("/"))?;
        file.write_at(0, &[1; 1024])
    });
    let sectors = |first, second| Some([[first; 512], [second; 512]].concat());
    assert_eq!(states, [sectors(0, 0), sectors(0, 1), sectors(1, 0), sectors(1, 1)].into());
}

#[test]
fn full_disk_refuses_writes_until_it_is_enlarged() {
    let exits = in_world(1, |world| {
        let machine = world.add_machine();
        [Some(0), None].map(|room| {
            machine.limit_disk(room);
            run(&machine, || create(b"data").map(drop))
        })
    });
    assert_eq!(exits, [1, 0].map(|code| Some(Exit::Code(code))));
}

#[test]
fn frozen_process_continues_only_when_it_is_resumed() {
    let exits = in_world(1, |world| {
        let process = world.add_machine().spawn(&["sleep"], || {
            sleep(Duration::from_secs(1));
            0
        });
        [true, false].map(|is_frozen| {
            process.set_frozen(is_frozen);
            process.wait(MINUTE)
        })
    });
    assert_eq!(exits, [None, Some(Exit::Code(0))]);
}

#[test]
fn panic_ends_only_its_process_and_is_recorded() {
    let (exit, panic) = in_world(1, |world| {
        (run(&world.add_machine(), || panic!("the disk is on fire")), world.first_panic())
    });
    assert_eq!(exit, Some(Exit::Code(101)));
    assert!(panic.is_some_and(|it| it.contains("10.0.0.1") && it.contains("the disk is on fire")));
}

#[test]
fn each_thread_has_its_own_local_variables() {
    platform::local! {
        static NUMBER: Cell<u64> = Cell::new(0);
    }
    let numbers = in_world(1, |_| {
        let threads = [1, 2, 3].map(|number| {
            let add = move || {
                NUMBER.with(|own| own.set(own.get() + number));
                sleep(Duration::from_secs(1));
                NUMBER.with(Cell::get)
            };
            spawn("adder", Box::new(add)).expect("a thread starts")
        });
        threads.map(|thread| thread.join().expect("no thread panics"))
    });
    assert_eq!(numbers, [1, 2, 3]);
}

#[test]
fn thread_that_waits_while_it_unwinds_does_not_affect_other_threads() {
    /// Waits for a thread that only a kill ends.
    struct Owner(Option<JoinHandle>);

    impl Drop for Owner {
        fn drop(&mut self) {
            assert!(is_panicking());
            sleep(Duration::from_secs(2));
            assert!(self.0.take().is_some_and(|thread| thread.join().is_err()));
        }
    }

    let (is_affected, threads) = in_world(1, |world| {
        let process = world.add_machine().spawn(&["owner"], || {
            let _owner = Owner(spawn("sleeper", Box::new(|| sleep(Duration::MAX))).ok());
            sleep(Duration::MAX);
            0
        });
        let other = world.add_machine().spawn(&["sleeper"], || {
            sleep(Duration::MAX);
            unreachable!("a killed thread unwinds")
        });
        sleep(Duration::from_secs(1));
        process.kill();
        sleep(Duration::from_secs(1));
        let is_affected = is_panicking();
        other.kill();
        sleep(Duration::from_secs(60));
        (is_affected, [process, other].map(|it| it.resources()[0]))
    });
    assert_eq!((is_affected, threads), (false, [0, 0]));
}

#[test]
fn thread_that_keeps_its_kill_ends_although_another_thread_joins_it() {
    struct Owner(Option<JoinHandle>);

    impl Drop for Owner {
        fn drop(&mut self) {
            drop(self.0.take().map(JoinHandle::join));
        }
    }

    for seed in 0..8 {
        let threads = in_world(seed, |world| {
            let process = world.add_machine().spawn(&["owner"], || {
                let worker = || {
                    let _kill = std::panic::catch_unwind(|| sleep(Duration::MAX));
                    sleep(Duration::MAX);
                };
                let _owner = Owner(spawn("worker", Box::new(worker)).ok());
                sleep(Duration::MAX);
                0
            });
            sleep(Duration::from_secs(1));
            process.kill();
            sleep(Duration::from_secs(60));
            process.resources()[0]
        });
        assert_eq!(threads, 0, "seed {seed}");
    }
}
