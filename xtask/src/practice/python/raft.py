"""Registers on a replicated log, by Raft: https://raft.github.io/raft.pdf, figure 2.

message       from, to                says
read, write   a client, to any node   what does `key` hold? Let `key` hold `value`
request_vote  a candidate, to all     vote for me in `term`; my log has `length` entries, the last of `last_term`
vote          back                    whether it is `granted`
append        the leader, to all      after entry number `before`, of `before_term`, come `entries`; `commit` of all
                                      are committed. Without entries it is a heartbeat
appended      back                    my log is as yours up to `length`; None if `before` does not fit, and `hint`
                                      entries may

An entry is [term, command]; the first has number 1. The judge also looks at `self.leader` and `self.epoch`, the term.
"""

import random

from node import Node

HEARTBEAT = 50  # how often the leader is heard, in milliseconds


class Raft(Node):
    def start(self):
        self.epoch, self.vote = self.disk.get("vote", [0, None])
        self.log = []
        while f"log {len(self.log) + 1}" in self.disk:
            self.log.append(self.disk[f"log {len(self.log) + 1}"])
        self.commit = 0  # how many entries are committed
        self.applied = 0  # how many of them are in `values`
        self.values = {}
        self.follow(None)

    def follow(self, leader):
        self.role, self.leader = "follower", leader
        self.waiting = {}  # requests of clients, by the number of their entry
        self.set_timeout()

    def set_timeout(self):
        self.deadline = self.now + random.randint(150, 300)

    def last_term(self, length):
        """The term of entry number `length`."""
        return self.log[length - 1][0] if length else 0

    def promise(self, term, vote):
        self.epoch, self.vote = term, vote
        self.save("vote", [term, vote])

    def see(self, term):
        """A message names `term`: a later one than one's own makes every node a follower."""
        if term > self.epoch:
            self.promise(term, None)
            # A running timeout continues, or candidates that cannot win would hold back the one that can.
            if self.role == "leader":
                self.follow(None)
            self.role, self.leader = "follower", None

    def append(self, entry):
        self.log.append(entry)
        self.save(f"log {len(self.log)}", entry)

    def tick(self):
        if self.now >= self.deadline:
            if self.role == "leader":
                self.replicate()
            else:
                self.start_election()

    def start_election(self):
        # TODO: Become a candidate of the next term, and `self.promise` yourself the vote. Set a new timeout.
        # TODO: Send "request_vote" to all others.
        # BEGIN SOLUTION
        self.role, self.leader = "candidate", None
        self.promise(self.epoch + 1, self.id)
        self.votes = {self.id}
        self.set_timeout()
        length = len(self.log)
        for node in self.others:
            last_term = self.last_term(length)
            self.send(node, "request_vote", term=self.epoch, length=length, last_term=last_term)
        # END SOLUTION
        # TEMPLATE: pass

    def on_request_vote(self, message):
        self.see(message["term"])
        # TODO: Grant it if the term is yours, you have promised no other node your vote, and the candidate's log is
        #       at least as up to date: a later last term, or the same and no fewer entries.
        # TODO: Promise before you grant, and set a new timeout. Send "vote" in any case.
        # BEGIN SOLUTION
        own = (self.last_term(len(self.log)), len(self.log))
        is_current = (message["last_term"], message["length"]) >= own
        is_free = self.vote in (None, message["src"])
        granted = message["term"] == self.epoch and is_current and is_free
        if granted:
            self.promise(self.epoch, message["src"])
            self.set_timeout()
        self.send(message["src"], "vote", term=self.epoch, granted=granted)
        # END SOLUTION

    def on_vote(self, message):
        self.see(message["term"])
        # TODO: Count the nodes that granted it in this term. With `self.majority`, yourself among them, lead.
        # BEGIN SOLUTION
        if self.role == "candidate" and message["term"] == self.epoch and message["granted"]:
            self.votes.add(message["src"])
            if len(self.votes) >= self.majority:
                self.become_leader()
        # END SOLUTION

    def become_leader(self):
        self.role, self.leader = "leader", self.id
        self.match = {node: 0 for node in self.others}  # how many entries are known to be the same there
        self.next = {node: len(self.log) for node in self.others}  # after how many entries to go on
        # Entries of earlier terms are committed with the first request of this one.
        self.replicate()

    def replicate(self):
        self.deadline = self.now + HEARTBEAT
        # TODO: Send "append" to each other node, with what comes after `self.next` of it.
        # BEGIN SOLUTION
        for node in self.others:
            before = self.next[node]
            self.send(
                node,
                "append",
                term=self.epoch,
                before=before,
                before_term=self.last_term(before),
                entries=self.log[before:],
                commit=self.commit,
            )
        # END SOLUTION

    def on_append(self, message):
        self.see(message["term"])
        # TODO: An earlier term than yours is a deposed leader's: answer it with length=None, hint=0.
        # TODO: Else `self.follow` the sender. Does your log have entry `before`, of the same term? If not, say so.
        #       After a conflict, hint at `self.commit`, because going back one entry at a time is too slow.
        # TODO: Where an entry of yours has another term than the leader's, remove it and all after it, from the disk,
        #       too: `self.save(f"log {number}", None)`, the last first. Append what you lack.
        # TODO: `self.apply` what is committed, as far as you know your log to be the leader's. Send "appended".
        # BEGIN SOLUTION
        if message["term"] < self.epoch:
            self.send(message["src"], "appended", term=self.epoch, length=None, hint=0)
            return
        self.follow(message["src"])
        before, entries = message["before"], message["entries"]
        if len(self.log) < before or self.last_term(before) != message["before_term"]:
            hint = len(self.log) if len(self.log) < before else min(self.commit, before - 1)
            self.send(message["src"], "appended", term=self.epoch, length=None, hint=hint)
            return
        for index, entry in enumerate(entries, before):
            if index < len(self.log) and self.log[index][0] != entry[0]:
                for removed in range(len(self.log), index, -1):
                    self.save(f"log {removed}", None)
                del self.log[index:]
            if index == len(self.log):
                self.append(entry)
        length = before + len(entries)
        self.apply(min(message["commit"], length))
        self.send(message["src"], "appended", term=self.epoch, length=length, hint=0)
        # END SOLUTION

    def on_appended(self, message):
        self.see(message["term"])
        # TODO: If you still lead in that term, note in `self.match` and `self.next` how far the sender is.
        # TODO: How many entries does a majority have? If the last of them is of your own term, `self.apply` them.
        # BEGIN SOLUTION
        if self.role != "leader" or message["term"] < self.epoch:
            return
        node = message["src"]
        if message["length"] is None:
            self.next[node] = max(self.match[node], message["hint"])
            return
        self.match[node] = max(self.match[node], message["length"])
        self.next[node] = max(self.next[node], self.match[node])
        lengths = sorted([len(self.log), *self.match.values()], reverse=True)
        length = lengths[self.majority - 1]
        if self.last_term(length) == self.epoch:
            self.apply(length)
        # END SOLUTION

    def apply(self, commit):
        """The first `commit` entries are committed."""
        self.commit = max(self.commit, commit)
        while self.applied < self.commit:
            command = self.log[self.applied][1]
            self.applied += 1
            if command["type"] == "write":
                self.values[command["key"]] = command["value"]
            # TODO: Is there a request in `self.waiting` for this entry? Then reply: to a read with value=...
            # BEGIN SOLUTION
            request = self.waiting.pop(self.applied, None)
            if request is not None and request["type"] == "write":
                self.reply(request)
            elif request is not None:
                self.reply(request, value=self.values.get(request["key"]))
            # END SOLUTION

    def on_write(self, message):
        self.propose(message, {"type": "write", "key": message["key"], "value": message["value"]})

    def on_read(self, message):
        # A read is an entry, too: a deposed leader, which does not know it yet, cannot commit one.
        self.propose(message, {"type": "read"})

    def propose(self, request, command):
        # TODO: Refuse what only the leader can do. It appends the entry, notes who waits for it, and replicates.
        # BEGIN SOLUTION
        if self.role != "leader":
            return self.refuse(request)
        self.append([self.epoch, command])
        self.waiting[len(self.log)] = request
        self.replicate()
        # END SOLUTION
        # TEMPLATE: self.refuse(request)


Raft().run()
