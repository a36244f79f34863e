//! A lock server. A lock has at most one holder, a lease that expires, and a fencing token that increases.
//!
//! ```text
//! message  fields                   reply with              refuse with HELD if
//! acquire  lock, owner, ttl         token                   another owner holds the lock
//! renew    lock, owner, token, ttl                          the owner does not hold it with this token
//! release  lock, owner, token                               the owner does not hold it with this token
//! inspect  lock                     token, or null if free
//! ```
//!
//! A `ttl` is in milliseconds. The server may crash at any time, and only saved data survives a crash.

// TEMPLATE: #![allow(dead_code, unused)] // remove when all TODOs are done

mod node;

use std::collections::BTreeMap;

use node::{HELD, Handlers, Json, Message, Node, run};

#[derive(Default)]
struct Dlock {
    locks: BTreeMap<String, Lock>,
}

#[derive(Clone)]
struct Lock {
    /// The holder, or null if the lock is free.
    owner: Json,
    token: i64,
    until: i64,
}

impl Handlers for Dlock {
    fn start(&mut self, node: &mut Node) {
        // TODO: Restore the locks from `node.disk`. After a crash, `node.now` starts at an arbitrary value. When is it
        // safe to let a restored lease expire?
        // BEGIN SOLUTION
        for (key, saved) in node.disk.clone() {
            let [owner, token, ttl] = saved.list().try_into().expect("three were saved");
            // The expiry time is unknown after a restart, but it is at most a full `ttl` away.
            let (token, until) = (token.number(), node.now + ttl.number());
            self.locks.insert(key, Lock { owner, token, until });
        }
        // END SOLUTION
    }

    fn tick(&mut self, _: &mut Node) {}

    fn handle(&mut self, node: &mut Node, message: Message) {
        match message.kind.as_str() {
            "acquire" => self.on_acquire(node, &message),
            "renew" => self.on_renew(node, &message),
            "release" => self.on_release(node, &message),
            "inspect" => {
                let holder = self.holder(node, &message);
                let token = holder.map_or(Json::Null, |lock| lock.token.into());
                node.reply(&message, &[("token", token)]);
            }
            kind => panic!("no handler for {kind}"),
        }
    }
}

impl Dlock {
    fn holder(&self, node: &Node, message: &Message) -> Option<Lock> {
        // TODO: Return the lock that the message names, if it is held and its lease has not expired.
        // BEGIN SOLUTION
        let lock = self.locks.get(&message.get("lock").to_string())?;
        (lock.owner != Json::Null && node.now < lock.until).then(|| lock.clone())
        // END SOLUTION
        // TEMPLATE: None
    }

    fn hold(&mut self, node: &mut Node, message: &Message, owner: Json, token: i64, ttl: i64) {
        // TODO: Record the holder and the expiry time, and save the state that must survive a crash.
        // BEGIN SOLUTION
        let key = message.get("lock").to_string();
        node.save(&key, vec![owner.clone(), token.into(), ttl.into()].into());
        self.locks.insert(key, Lock { owner, token, until: node.now + ttl });
        // END SOLUTION
    }

    fn on_acquire(&mut self, node: &mut Node, message: &Message) {
        // TODO: Refuse the request with HELD while another owner holds the lock.
        // TODO: If the owner already holds the lock, it is retrying after a lost reply. Return the same token.
        // TODO: Otherwise grant a token greater than all earlier tokens, including those from before a crash.
        // BEGIN SOLUTION
        let owner = message.get("owner");
        let token = match self.holder(node, message) {
            None => {
                let last = self.locks.get(&message.get("lock").to_string());
                last.map_or(0, |lock| lock.token) + 1
            }
            Some(holder) if holder.owner == owner => holder.token,
            Some(_) => return node.refuse(message, HELD),
        };
        self.hold(node, message, owner, token, message.get("ttl").number());
        node.reply(message, &[("token", token.into())]);
        // END SOLUTION
        // TEMPLATE: node.refuse(message, HELD);
    }

    fn is_holder(&self, node: &Node, message: &Message) -> bool {
        self.holder(node, message).is_some_and(|holder| {
            holder.owner == message.get("owner") && holder.token == message.get("token").number()
        })
    }

    fn on_renew(&mut self, node: &mut Node, message: &Message) {
        // TODO: Renew the lease only if the owner and the token match the current holder.
        // BEGIN SOLUTION
        if !self.is_holder(node, message) {
            return node.refuse(message, HELD);
        }
        let (token, ttl) = (message.get("token").number(), message.get("ttl").number());
        self.hold(node, message, message.get("owner"), token, ttl);
        node.reply(message, &[]);
        // END SOLUTION
        // TEMPLATE: node.refuse(message, HELD);
    }

    fn on_release(&mut self, node: &mut Node, message: &Message) {
        // TODO: Release the lock only if the owner and the token match. Which state must outlive the release?
        // BEGIN SOLUTION
        if !self.is_holder(node, message) {
            return node.refuse(message, HELD);
        }
        self.hold(node, message, Json::Null, message.get("token").number(), 0);
        node.reply(message, &[]);
        // END SOLUTION
        // TEMPLATE: node.refuse(message, HELD);
    }
}

fn main() {
    run(Dlock::default());
}
