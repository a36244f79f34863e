"""A lock server: one client at a time holds a lock, for a time, by a token that grows.

message  fields                  reply with         refuse with HELD
acquire  lock, owner, ttl        token              while another owner holds it
renew    lock, owner, token, ttl                    who does not hold it by this token
release  lock, owner, token                         who does not hold it by this token
inspect  lock                    token, None if it is free

A `ttl` is in milliseconds. The server may crash at any moment: only what was saved is there again.
"""

from node import HELD, Node


class Dlock(Node):
    def start(self):
        self.locks = {}  # by key: {"owner": ..., "token": ..., "until": ...}
        # TODO: Bring back what `self.disk` has. `self.now` starts anywhere after a crash: until when is a lock held?
        # BEGIN SOLUTION
        for key, (owner, token, ttl) in self.disk.items():
            # When it ends is not known after a restart: at the latest so long after.
            self.locks[key] = {"owner": owner, "token": token, "until": self.now + ttl}
        # END SOLUTION

    def holder(self, key):
        # TODO: Return the lock of that key if it is held and its time is not over, else None.
        # BEGIN SOLUTION
        lock = self.locks.get(key)
        is_held = lock is not None and lock["owner"] is not None and self.now < lock["until"]
        return lock if is_held else None
        # END SOLUTION
        # TEMPLATE: return None

    def hold(self, key, owner, token, ttl):
        # TODO: Note who holds the lock until when, and `self.save` what must survive a crash.
        # BEGIN SOLUTION
        self.locks[key] = {"owner": owner, "token": token, "until": self.now + ttl}
        self.save(key, [owner, token, ttl])
        # END SOLUTION
        # TEMPLATE: pass

    def on_acquire(self, message):
        # TODO: Refuse it while another owner holds the lock: `self.refuse(message, HELD)`.
        # TODO: Who holds it already has lost the reply, and asks again: the same token.
        # TODO: Else the token is greater than every one before, of those before a crash, too.
        # BEGIN SOLUTION
        key, owner = str(message["lock"]), message["owner"]
        holder = self.holder(key)
        if holder is None:
            last = self.locks[key]["token"] if key in self.locks else 0
            token = last + 1
        elif holder["owner"] == owner:
            token = holder["token"]
        else:
            return self.refuse(message, HELD)
        self.hold(key, owner, token, message["ttl"])
        self.reply(message, token=token)

    def is_holder(self, message):
        holder = self.holder(str(message["lock"]))
        asking = (message["owner"], message["token"])
        return holder is not None and (holder["owner"], holder["token"]) == asking
        # END SOLUTION
        # TEMPLATE: self.refuse(message)

    def on_renew(self, message):
        # TODO: Only for the holder, by its token.
        # BEGIN SOLUTION
        if not self.is_holder(message):
            return self.refuse(message, HELD)
        self.hold(str(message["lock"]), message["owner"], message["token"], message["ttl"])
        self.reply(message)
        # END SOLUTION
        # TEMPLATE: self.refuse(message)

    def on_release(self, message):
        # TODO: Only for the holder, by its token. What must not be forgotten with it?
        # BEGIN SOLUTION
        if not self.is_holder(message):
            return self.refuse(message, HELD)
        self.hold(str(message["lock"]), None, message["token"], 0)
        self.reply(message)
        # END SOLUTION
        # TEMPLATE: self.refuse(message)

    def on_inspect(self, message):
        holder = self.holder(str(message["lock"]))
        self.reply(message, token=holder["token"] if holder else None)


Dlock().run()
