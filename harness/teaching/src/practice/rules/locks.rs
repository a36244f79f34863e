//! The rules of a lock server.

use std::time::Duration;

use cluster::NodeId;

use failures::operations::{Op, Outcome, Refusal};

use super::script::{Checked, GRACE, Rule, Script};

const SERVER: NodeId = NodeId::new(1);
const LOCK: u32 = 0;
/// The client that acquires the lock first.
const FIRST: u32 = 0;
const SECOND: u32 = 1;
const TTL: Duration = Duration::from_millis(600);
/// A duration that one lease outlasts once, but not twice.
const MOST_OF_TTL: Duration = Duration::from_millis(450);

pub(crate) const RULES: &[Rule] = &[
    rule("A lock is held until its lease expires.", |script| {
        let token = grant(script, FIRST)?;
        expires_after_ttl(script, token)
    }),
    rule("The holder gets the same token when it repeats its request.", |script| {
        let token = grant(script, FIRST)?;
        if grant(script, FIRST)? == token { Ok(()) } else { Err(format!("token {token}")) }
    }),
    rule("A renewal extends the lease.", |script| {
        let token = grant(script, FIRST)?;
        for _ in 0..3 {
            script.wait(MOST_OF_TTL);
            succeeds(script, renew(FIRST, token))?;
        }
        expires_after_ttl(script, token)
    }),
    rule("Only the holder can renew a lease, and only with its token.", |script| {
        requires_holder(script, renew)
    }),
    rule("A release frees the lock immediately.", |script| {
        let token = grant(script, FIRST)?;
        succeeds(script, release(FIRST, token))?;
        is_refused(script, renew(FIRST, token))?;
        passes_on(script, token)
    }),
    rule("Only the holder can release a lock, and only with its token.", |script| {
        requires_holder(script, release)
    }),
    rule("A lease survives a crash of the server.", |script| {
        let token = grant(script, FIRST)?;
        script.crash(SERVER);
        script.restart(SERVER);
        expires_after_ttl(script, token)
    }),
    rule("Tokens increase after a release and a crash of the server.", |script| {
        let token = grant(script, FIRST)?;
        succeeds(script, release(FIRST, token))?;
        script.crash(SERVER);
        script.restart(SERVER);
        script.wait(GRACE);
        passes_on(script, token)
    }),
];

const fn rule(statement: &'static str, script: fn(&mut Script) -> Checked) -> Rule {
    Rule { statement, nodes: 1, script }
}

/// A client and its operation.
type Request = (u32, Op);

fn acquire(owner: u32) -> Request {
    (owner, Op::Acquire { lock: LOCK, owner, attempt: 0, ttl: TTL, wait: Duration::ZERO })
}

fn renew(owner: u32, token: u64) -> Request {
    (owner, Op::Renew { lock: LOCK, owner, token, ttl: TTL })
}

fn release(owner: u32, token: u64) -> Request {
    (owner, Op::Release { lock: LOCK, owner, token })
}

fn succeeds(script: &mut Script, (client, op): Request) -> Checked<Outcome> {
    script.call(client, SERVER, op).map_err(|_| "the last request to succeed".to_owned())
}

fn is_refused(script: &mut Script, (client, op): Request) -> Checked {
    match script.call(client, SERVER, op) {
        Ok(_) | Err(Refusal::Unknown) => Err("the last request to be refused".to_owned()),
        Err(_) => Ok(()),
    }
}

/// Acquires the lock for `owner`, and returns the token.
fn grant(script: &mut Script, owner: u32) -> Checked<u64> {
    match succeeds(script, acquire(owner))? {
        Outcome::Acquired { token, .. } => Ok(token),
        _ => Err("a token".to_owned()),
    }
}

/// Checks that the second client gets the lock, with a token greater than `token`.
fn passes_on(script: &mut Script, token: u64) -> Checked {
    if grant(script, SECOND)? > token { Ok(()) } else { Err(format!("a token above {token}")) }
}

/// Checks that a lease that has just begun excludes the second client, and then expires.
fn expires_after_ttl(script: &mut Script, token: u64) -> Checked {
    script.wait(MOST_OF_TTL);
    is_refused(script, acquire(SECOND))?;
    script.wait(GRACE);
    passes_on(script, token)
}

/// Checks that `request` is refused for another owner, for another token, and for a former holder.
fn requires_holder(script: &mut Script, request: fn(u32, u64) -> Request) -> Checked {
    let token = grant(script, FIRST)?;
    is_refused(script, request(SECOND, token))?;
    is_refused(script, request(FIRST, token.wrapping_add(1)))?;
    expires_after_ttl(script, token)?;
    is_refused(script, request(FIRST, token))
}
