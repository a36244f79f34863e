import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/**
 * Registers without a leader: a majority takes each write, and a majority is asked for each read.
 *
 * <pre>
 * message     from, to                   says
 * read        a client, to any node      what does `key` hold? Reply with `value`
 * write       a client, to any node      let `key` hold `value`
 * get, got    that node, to all; back    what have you for `key`? This version and value
 * put, stored that node, to all; back    take this, unless you have a later one. Done
 * </pre>
 *
 * A read and a write have the same two steps: ask a majority what it has, then have a majority take the latest.
 */
class Quorum extends Node {
    /** What is under way for a client. */
    static class Round {
        Message request;
        Map<String, List<Object>> found = new HashMap<>();
        List<Object> latest;
        Set<String> stored = new HashSet<>();
    }

    /** By key: a version and a value. */
    Map<String, Object> values;
    /** By a number that never comes again. */
    Map<Long, Round> rounds = new HashMap<>();

    @Override
    void start() {
        values = disk;
    }

    @Override
    void handle(Message message) {
        switch (message.kind) {
            case "read", "write" -> begin(message);
            case "get" -> onGet(message);
            case "got" -> onGot(message);
            case "put" -> onPut(message);
            case "stored" -> onStored(message);
            default -> throw new IllegalArgumentException("no handler for " + message.kind);
        }
    }

    void begin(Message request) {
        long number = random.nextLong(1L << 48);
        Round round = new Round();
        round.request = request;
        rounds.put(number, round);
        for (String node : ids) {
            send(node, "get", "round", number, "key", request.get("key").toString());
        }
    }

    void onGet(Message message) {
        Object nothing = Arrays.asList(List.of(0L, "", 0L), null);
        Object found = values.getOrDefault(message.text("key"), nothing);
        send(message.src, "got", "round", message.get("round"), "found", found);
    }

    void onGot(Message message) {
        // TODO: Record `found` under its sender, because messages may be duplicated. Continue
        //       exactly once, when `majority` nodes have replied.
        // TODO: Find the latest: versions compare from the left.
        // TODO: A write needs a later version with its own value: a greater count, your name, a
        //       random number. Why is the count not enough? Two nodes may write at once, and
        //       one may forget what it gave out.
        // TODO: Remember the latest in the round, and send "put" with it to all. Why for a
        //       read, too?
        // BEGIN SOLUTION
        Round round = rounds.get(message.number("round"));
        if (round == null) {
            return;
        }
        boolean isDuplicate = round.found.put(message.src, message.list("found")) != null;
        if (isDuplicate || round.found.size() != majority) {
            return;
        }
        round.latest = Collections.max(round.found.values(), (one, other) -> ORDER.compare(one.get(0), other.get(0)));
        if (round.request.kind.equals("write")) {
            long count = (Long) ((List<?>) round.latest.get(0)).get(0) + 1;
            List<Object> version = List.of(count, id, random.nextLong(1L << 32));
            round.latest = List.of(version, round.request.get("value"));
        }
        String key = round.request.get("key").toString();
        for (String node : ids) {
            send(node, "put", "round", message.get("round"), "key", key, "latest", round.latest);
        }
        // END SOLUTION
    }

    void onPut(Message message) {
        // TODO: If the `latest` that came is later than what you have, keep it, and save it by
        //       its key.
        // TODO: Send "stored" back in any case.
        // BEGIN SOLUTION
        String key = message.text("key");
        List<Object> latest = message.list("latest");
        List<?> known = (List<?>) values.get(key);
        if (known == null || ORDER.compare(known.get(0), latest.get(0)) < 0) {
            values.put(key, latest);
            save(key, latest);
        }
        send(message.src, "stored", "round", message.get("round"));
        // END SOLUTION
    }

    void onStored(Message message) {
        // TODO: Record the sender. At `majority` distinct senders, remove the round and reply to
        //       its request. The reply to a read includes the `value`.
        // BEGIN SOLUTION
        Round round = rounds.get(message.number("round"));
        if (round == null || !round.stored.add(message.src) || round.stored.size() < majority) {
            return;
        }
        rounds.remove(message.number("round"));
        if (round.request.kind.equals("write")) {
            reply(round.request);
        } else {
            reply(round.request, "value", round.latest.get(1));
        }
        // END SOLUTION
    }

    public static void main(String[] args) throws Exception {
        new Quorum().run();
    }
}
