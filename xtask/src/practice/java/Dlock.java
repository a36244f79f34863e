import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * A lock server: one client at a time holds a lock, for a time, by a token that grows.
 *
 * <pre>
 * message  fields                  reply with         refuse with HELD
 * acquire  lock, owner, ttl        token              while another owner holds it
 * renew    lock, owner, token, ttl                    who does not hold it by this token
 * release  lock, owner, token                         who does not hold it by this token
 * inspect  lock                    token, null if it is free
 * </pre>
 *
 * A `ttl` is in milliseconds. The server may crash at any moment: only what was saved is there again.
 */
class Dlock extends Node {
    /** A lock; nobody holds it if it has no owner. */
    record Lock(Object owner, long token, long until) {}

    Map<String, Lock> locks = new HashMap<>();

    @Override
    void start() {
        // TODO: Bring back what `disk` has. `now` starts anywhere after a crash: until when is
        //       a lock held?
        // BEGIN SOLUTION
        disk.forEach((key, value) -> {
            List<?> saved = (List<?>) value;
            // When it ends is not known after a restart: at the latest so long after.
            long until = now + (Long) saved.get(2);
            locks.put(key, new Lock(saved.get(0), (Long) saved.get(1), until));
        });
        // END SOLUTION
    }

    @Override
    void handle(Message message) {
        switch (message.kind) {
            case "acquire" -> onAcquire(message);
            case "renew" -> onRenew(message);
            case "release" -> onRelease(message);
            case "inspect" -> onInspect(message);
            default -> throw new IllegalArgumentException("no handler for " + message.kind);
        }
    }

    Lock holder(Message message) {
        // TODO: Return the lock that the message names if it is held and its time is not over.
        // BEGIN SOLUTION
        Lock lock = locks.get(message.get("lock").toString());
        return lock != null && lock.owner != null && now < lock.until ? lock : null;
        // END SOLUTION
        // TEMPLATE: return null;
    }

    void hold(Message message, Object owner, long token, long ttl) {
        // TODO: Note who holds the lock until when, and save what must survive a crash.
        // BEGIN SOLUTION
        String key = message.get("lock").toString();
        locks.put(key, new Lock(owner, token, now + ttl));
        save(key, Arrays.asList(owner, token, ttl));
        // END SOLUTION
    }

    void onAcquire(Message message) {
        // TODO: Refuse it with HELD while another owner holds the lock.
        // TODO: Who holds it already has lost the reply, and asks again: the same token.
        // TODO: Else the token is greater than every one before, of those before a crash, too.
        // BEGIN SOLUTION
        Object owner = message.get("owner");
        Lock holder = holder(message);
        long token;
        if (holder == null) {
            Lock last = locks.get(message.get("lock").toString());
            token = last == null ? 1 : last.token + 1;
        } else if (holder.owner.equals(owner)) {
            token = holder.token;
        } else {
            refuse(message, HELD);
            return;
        }
        hold(message, owner, token, message.number("ttl"));
        reply(message, "token", token);
        // END SOLUTION
        // TEMPLATE: refuse(message, HELD);
    }

    boolean isHolder(Message message) {
        Lock holder = holder(message);
        return holder != null
                && holder.owner.equals(message.get("owner"))
                && holder.token == message.number("token");
    }

    void onRenew(Message message) {
        // TODO: Only for the holder, by its token.
        // BEGIN SOLUTION
        if (isHolder(message)) {
            hold(message, message.get("owner"), message.number("token"), message.number("ttl"));
            reply(message);
        } else {
            refuse(message, HELD);
        }
        // END SOLUTION
        // TEMPLATE: refuse(message, HELD);
    }

    void onRelease(Message message) {
        // TODO: Only for the holder, by its token. What must not be forgotten with it?
        // BEGIN SOLUTION
        if (isHolder(message)) {
            hold(message, null, message.number("token"), 0);
            reply(message);
        } else {
            refuse(message, HELD);
        }
        // END SOLUTION
        // TEMPLATE: refuse(message, HELD);
    }

    void onInspect(Message message) {
        Lock holder = holder(message);
        reply(message, "token", holder == null ? null : holder.token);
    }

    public static void main(String[] args) throws Exception {
        new Dlock().run();
    }
}
