import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/**
 * Registers on a replicated log, by Raft: https://raft.github.io/raft.pdf, figure 2.
 *
 * <pre>
 * message       from, to                says
 * read, write   a client, to any node   what does `key` hold? Let `key` hold `value`
 * request_vote  a candidate, to all     vote for me in `term`; my log has `length` entries, the last of `last_term`
 * vote          back                    whether it is `granted`
 * append        the leader, to all      after entry number `before`, of `before_term`, come `entries`; `commit` of
 *                                       all are committed. Without entries it is a heartbeat
 * appended      back                    my log is as yours up to `length`; null if `before` does not fit, and
 *                                       `hint` entries may
 * </pre>
 *
 * The first entry has number 1. The judge also looks at `leader` and `epoch`, the term.
 */
class Raft extends Node {
    /** How often the leader is heard, in milliseconds. */
    static final long HEARTBEAT = 50;

    enum Role { FOLLOWER, CANDIDATE, LEADER }

    Role role;
    String vote;
    /** Entries: a term, and a command; a command is a key and a value, or null if it changes nothing. */
    List<List<Object>> log = new ArrayList<>();
    /** How many entries are committed. */
    int commit;
    /** How many of them are in {@code values}. */
    int applied;
    Map<Object, Object> values = new HashMap<>();
    /** Requests of clients, by the number of their entry. */
    Map<Integer, Message> waiting = new HashMap<>();
    Set<String> votes;
    /** How many entries of each follower are known to be the same. */
    Map<String, Integer> match;
    /** After how many entries each follower is to go on. */
    Map<String, Integer> next;
    long deadline;

    @Override
    @SuppressWarnings("unchecked")
    void start() {
        if (disk.get("vote") instanceof List<?> saved) {
            epoch = (Long) saved.get(0);
            vote = (String) saved.get(1);
        }
        while (disk.get("log " + (log.size() + 1)) instanceof List<?> entry) {
            log.add((List<Object>) entry);
        }
        follow(null);
    }

    void follow(String node) {
        role = Role.FOLLOWER;
        leader = node;
        waiting.clear();
        setTimeout();
    }

    void setTimeout() {
        deadline = now + 150 + random.nextInt(150);
    }

    long lastTerm(int length) {
        return length == 0 ? 0 : (Long) log.get(length - 1).get(0);
    }

    void promise(long term, String node) {
        epoch = term;
        vote = node;
        save("vote", Arrays.asList(term, node));
    }

    void append(long term, Object command) {
        log.add(Arrays.asList(term, command));
        save("log " + log.size(), log.get(log.size() - 1));
    }

    @Override
    void tick() {
        if (now >= deadline) {
            if (role == Role.LEADER) {
                replicate();
            } else {
                startElection();
            }
        }
    }

    @Override
    void handle(Message message) {
        if (message.get("term") instanceof Long term && term > epoch) {
            promise(term, null);
            // A running timeout continues, or candidates that cannot win would hold back the one that can.
            if (role == Role.LEADER) {
                follow(null);
            }
            role = Role.FOLLOWER;
            leader = null;
        }
        switch (message.kind) {
            case "request_vote" -> onRequestVote(message);
            case "vote" -> onVote(message);
            case "append" -> onAppend(message);
            case "appended" -> onAppended(message);
            case "read", "write" -> propose(message);
            default -> throw new IllegalArgumentException("no handler for " + message.kind);
        }
    }

    void startElection() {
        // TODO: Become a candidate of the next term, and promise yourself the vote. Set a new
        //       timeout.
        // TODO: Send "request_vote" to all others.
        // BEGIN SOLUTION
        role = Role.CANDIDATE;
        leader = null;
        promise(epoch + 1, id);
        votes = new HashSet<>(Set.of(id));
        setTimeout();
        int length = log.size();
        for (String node : others) {
            send(node, "request_vote", "term", epoch, "length", length, "last_term", lastTerm(length));
        }
        // END SOLUTION
    }

    void onRequestVote(Message message) {
        // TODO: Grant it if the term is yours, you have promised no other node your vote, and
        //       the candidate's log is at least as up to date: a later last term, or the same
        //       and no fewer entries.
        // TODO: Promise before you grant, and set a new timeout. Send "vote" in any case.
        // BEGIN SOLUTION
        List<Long> own = List.of(lastTerm(log.size()), (long) log.size());
        List<Long> theirs = List.of(message.number("last_term"), message.number("length"));
        boolean isFree = vote == null || vote.equals(message.src);
        boolean granted = message.number("term") == epoch && isFree && ORDER.compare(theirs, own) >= 0;
        if (granted) {
            promise(epoch, message.src);
            setTimeout();
        }
        send(message.src, "vote", "term", epoch, "granted", granted);
        // END SOLUTION
    }

    void onVote(Message message) {
        // TODO: Count the nodes that granted it in this term. With `majority`, yourself among
        //       them, lead.
        // BEGIN SOLUTION
        boolean isCurrent = role == Role.CANDIDATE && message.number("term") == epoch;
        if (isCurrent && message.get("granted").equals(true)) {
            votes.add(message.src);
            if (votes.size() >= majority) {
                becomeLeader();
            }
        }
        // END SOLUTION
    }

    void becomeLeader() {
        role = Role.LEADER;
        leader = id;
        match = new HashMap<>();
        next = new HashMap<>();
        for (String node : others) {
            match.put(node, 0);
            next.put(node, log.size());
        }
        // Entries of earlier terms are committed with the first request of this one.
        replicate();
    }

    void replicate() {
        // TODO: Send "append" to each other node, with what comes after its `next`.
        // BEGIN SOLUTION
        deadline = now + HEARTBEAT;
        for (String node : others) {
            int before = next.get(node);
            send(node, "append", "term", epoch, "before", before, "before_term", lastTerm(before),
                    "entries", log.subList(before, log.size()), "commit", commit);
        }
        // END SOLUTION
    }

    void onAppend(Message message) {
        // TODO: An earlier term than yours is a deposed leader's: answer it with null for
        //       `length`, and 0 for `hint`.
        // TODO: Else follow the sender. Does your log have entry `before`, of the same term? If
        //       not, say so. After a conflict, hint at `commit`, because going back one entry at a
        //       time is too slow.
        // TODO: Where an entry of yours has another term than the leader's, remove it and all
        //       after it, from the disk, too: save null as "log 7", the last first. Append what
        //       you lack.
        // TODO: Apply what is committed, as far as you know your log to be the leader's. Send
        //       "appended".
        // BEGIN SOLUTION
        if (message.number("term") < epoch) {
            send(message.src, "appended", "term", epoch, "length", null, "hint", 0);
            return;
        }
        follow(message.src);
        int before = (int) message.number("before");
        if (log.size() < before || lastTerm(before) != message.number("before_term")) {
            int hint = log.size() < before ? log.size() : commit;
            send(message.src, "appended", "term", epoch, "length", null, "hint", hint);
            return;
        }
        int length = before;
        for (Object value : message.list("entries")) {
            List<?> entry = (List<?>) value;
            if (length < log.size() && !log.get(length).get(0).equals(entry.get(0))) {
                while (log.size() > length) {
                    save("log " + log.size(), null);
                    log.remove(log.size() - 1);
                }
            }
            if (length == log.size()) {
                append((Long) entry.get(0), entry.get(1));
            }
            length++;
        }
        apply(Math.min(length, (int) message.number("commit")));
        send(message.src, "appended", "term", epoch, "length", length, "hint", 0);
        // END SOLUTION
    }

    void onAppended(Message message) {
        // TODO: If you still lead in that term, note how far the sender is: what matches, and
        //       what comes next.
        // TODO: How many entries does a majority have? If the last of them is of your own term,
        //       apply them.
        // BEGIN SOLUTION
        if (role != Role.LEADER || message.number("term") < epoch) {
            return;
        }
        if (message.get("length") == null) {
            next.put(message.src, Math.max(match.get(message.src), (int) message.number("hint")));
            return;
        }
        match.merge(message.src, (int) message.number("length"), Math::max);
        next.merge(message.src, match.get(message.src), Math::max);
        List<Integer> lengths = new ArrayList<>(match.values());
        lengths.add(log.size());
        lengths.sort(Collections.reverseOrder());
        int length = lengths.get(majority - 1);
        if (lastTerm(length) == epoch) {
            apply(length);
        }
        // END SOLUTION
    }

    void apply(int committed) {
        commit = Math.max(commit, committed);
        while (applied < commit) {
            if (log.get(applied).get(1) instanceof List<?> write) {
                values.put(write.get(0), write.get(1));
            }
            applied++;
            Message request = waiting.remove(applied);
            if (request == null) {
                continue;
            }
            if (request.kind.equals("write")) {
                reply(request);
            } else {
                reply(request, "value", values.get(request.get("key")));
            }
        }
    }

    void propose(Message request) {
        // TODO: Refuse what only the leader can do. It appends the entry, notes who waits for
        //       it, and replicates.
        // TODO: A read is an entry, too: a deposed leader, which does not know it yet, cannot
        //       commit one.
        // BEGIN SOLUTION
        if (role != Role.LEADER) {
            refuse(request, UNAVAILABLE);
            return;
        }
        // A read is an entry, too: a deposed leader, which does not know it yet, cannot commit one.
        boolean writes = request.kind.equals("write");
        append(epoch, writes ? List.of(request.get("key"), request.get("value")) : null);
        waiting.put(log.size(), request);
        replicate();
        // END SOLUTION
        // TEMPLATE: refuse(request, UNAVAILABLE);
    }

    public static void main(String[] args) throws Exception {
        new Raft().run();
    }
}
