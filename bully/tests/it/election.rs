//! A generic test of `cluster::election`.

use std::future::pending;
use std::time::Duration;

use cluster::call::Call;
use cluster::election::{self, Candidate, Guard, Leadership, Observer};

/// Takes two candidates of a new election through every operation. `second` must not preempt `first`.
pub(crate) fn check_interface<C: Candidate>(first: C, second: C) {
    let (sender, done) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        pollster::block_on(succession(first, second)).expect("every operation succeeds");
        sender.send(())
    });
    done.recv_timeout(Duration::from_secs(120)).expect("the test completes");
}

async fn succession<C: Candidate>(first: C, second: C) -> Result<(), C::Error> {
    let mut observer = second.observe();
    assert_eq!(observer.next_leader().await?, None);

    let guard = first.clone().with_value("starting").campaign().await?;
    let (term, lost) = (guard.leadership(), guard.lost());
    assert_eq!(token_of(&mut observer, "starting").await?, term.token());

    let worker = Call::run(election::run(second.with_value("second"), |_| pending::<()>()));
    term.publish("ready").await?;
    assert_eq!(token_of(&mut observer, "ready").await?, term.token());
    assert!(!guard.is_lost());

    guard.resign().await?;
    lost.await;
    assert!(term.publish("late").await.is_err());
    let successor = token_of(&mut observer, "second").await?;
    assert!(successor > term.token());

    drop(worker);
    assert_eq!(observer.next_leader().await?, None);
    assert!(election::run(first, |term| async move { term.token() }).await? > successor);
    Ok(())
}

/// Waits for the next leader, checks its value, and returns its token.
async fn token_of<O: Observer>(observer: &mut O, value: &str) -> Result<u64, O::Error> {
    loop {
        if let Some(leader) = observer.next_leader().await? {
            assert_eq!(leader.value, value);
            return Ok(leader.token);
        }
    }
}
