//! Runs the tests of a backend on each URL in the arguments. See `dlock/tests/backends/windows.rs`.

use std::env;
use std::error::Error;
use std::process::Command;
use std::time::Duration;

use dlock::LockRequest;
use dlock::client::Durability;

/// The variable with the URL at which a child holds a lock until it is killed.
const HOLDER: &str = "HOLDER_URL";

fn main() -> Result<(), Box<dyn Error>> {
    if let Ok(url) = env::var(HOLDER) {
        let client = dlock::connect(&url).wait()?.with_ttl(Duration::from_secs(3_600));
        return Err(client.lock("held").wait()?.lost().wait().into());
    }
    for url in env::args().skip(1) {
        let client = dlock::connect(&url).wait()?;
        dlock::client::suite::run(|| dlock::backend::open(&url).wait().expect("it connects again"));
        if client.durability() == Durability::Local {
            replaces_a_killed_holder(&client, &url)?;
        }
    }
    Ok(())
}

fn replaces_a_killed_holder(client: &dlock::Client, url: &str) -> Result<(), Box<dyn Error>> {
    let mut holder = Command::new(env::current_exe()?).env(HOLDER, url).spawn()?;
    let (mut watch, limit) = (client.watch("held"), Duration::from_secs(60));
    while watch.changed().wait_for(limit).ok_or("the child holds nothing")??.holders.is_empty() {}
    // These locks make the log due for compaction while the child has it open.
    for _ in 0..20 {
        client
            .acquire(LockRequest::all((0..64).map(|it| format!("{it:1000}"))))
            .wait()?
            .release()
            .wait()?;
    }
    let rival = client.try_lock("held").wait()?;
    holder.kill().and_then(|()| holder.wait())?;
    assert!(rival.is_none(), "two holders");
    Ok(client.acquire(LockRequest::exclusive("held").with_wait(limit)).wait()?.release().wait()?)
}
