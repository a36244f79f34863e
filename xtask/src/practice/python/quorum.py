"""Registers without a leader: a majority takes each write, and a majority is asked for each read.

message     from, to                   says
read        a client, to any node      what does `key` hold? Reply with `value`
write       a client, to any node      let `key` hold `value`
get, got    that node, to all; back    what have you for `key`? This version and value
put, stored that node, to all; back    take this, unless you have a later one. Done

A read and a write have the same two steps: ask a majority what it has, then have a majority take the latest.
"""

import random

from node import Node


class Quorum(Node):
    def start(self):
        self.values = self.disk  # by key: [version, value]
        self.rounds = {}  # what is under way for clients, by a number that never comes again

    def on_read(self, message):
        self.begin(message)

    def on_write(self, message):
        self.begin(message)

    def begin(self, request):
        number = random.getrandbits(48)
        self.rounds[number] = {"request": request, "found": {}, "stored": set()}
        for node in self.ids:
            self.send(node, "get", round=number, key=str(request["key"]))

    def on_get(self, message):
        found = self.values.get(message["key"], [[0, "", 0], None])
        self.send(message["src"], "got", round=message["round"], found=found)

    def on_got(self, message):
        # TODO: Record `message["found"]` under its sender, because messages may be duplicated.
        #       Continue exactly once, when `self.majority` nodes have replied.
        # TODO: Find the latest. Python compares lists from the left, so `max` will do.
        # TODO: A write needs a later version with its own value: [a greater count, self.id, a random number].
        #       Why is the count not enough? Two nodes may write at once, and one may forget what it gave out.
        # TODO: Remember the latest in the round, and send "put" with it to all. Why for a read, too?
        # BEGIN SOLUTION
        step = self.rounds.get(message["round"])
        if step is None or message["src"] in step["found"]:
            return
        step["found"][message["src"]] = message["found"]
        if len(step["found"]) != self.majority:
            return
        request = step["request"]
        latest = max(step["found"].values())
        if request["type"] == "write":
            version = [latest[0][0] + 1, self.id, random.getrandbits(32)]
            latest = [version, request["value"]]
        step["latest"] = latest
        for node in self.ids:
            self.send(node, "put", round=message["round"], key=str(request["key"]), latest=latest)
        # END SOLUTION
        # TEMPLATE: pass

    def on_put(self, message):
        # TODO: If `message["latest"]` is later than what you have, keep it, and `self.save` it by its key.
        # TODO: Send "stored" back in any case.
        # BEGIN SOLUTION
        key, latest = message["key"], message["latest"]
        if key not in self.values or self.values[key][0] < latest[0]:
            self.values[key] = latest
            self.save(key, latest)
        self.send(message["src"], "stored", round=message["round"])
        # END SOLUTION
        # TEMPLATE: pass

    def on_stored(self, message):
        # TODO: Record the sender. At `self.majority` distinct senders, remove the round from `self.rounds` and
        #       `self.reply` to its request. The reply to a read includes value=...
        # BEGIN SOLUTION
        step = self.rounds.get(message["round"])
        if step is None:
            return
        step["stored"].add(message["src"])
        if len(step["stored"]) < self.majority:
            return
        del self.rounds[message["round"]]
        if step["request"]["type"] == "write":
            self.reply(step["request"])
        else:
            self.reply(step["request"], value=step["latest"][1])
        # END SOLUTION
        # TEMPLATE: pass


Quorum().run()
