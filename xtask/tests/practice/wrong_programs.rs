//! Checks that the judge rejects a wrong solution for every TODO. The judge sees only messages, so one language
//! suffices.

use std::collections::BTreeSet;
use std::fs;

use crate::{assert_no_debug_syntax, judge_python, said, solutions};

/// A change that makes a reference solution wrong.
struct Mistake {
    /// The beginning of the TODO. The change applies to the first occurrence of `right` after it.
    todo: &'static str,
    right: &'static str,
    wrong: &'static str,
    /// The scenario that rejects the program, and a part of its verdict.
    verdict: (&'static str, &'static str),
}

const EXERCISES: [(&str, &[Mistake]); 4] =
    [("bully", BULLY), ("dlock", DLOCK), ("quorum", QUORUM), ("raft", RAFT)];

impl Mistake {
    /// Returns the offset of the TODO in `solution`.
    fn offset(&self, solution: &str) -> usize {
        let offset = solution.find(&format!("TODO: {}", self.todo));
        offset.unwrap_or_else(|| panic!("no TODO begins with {:?}", self.todo))
    }

    fn apply(&self, solution: &str) -> String {
        let (before, after) = solution.split_at(self.offset(solution));
        let (block, _) = after.split_once("END SOLUTION").expect("a TODO has a solution");
        assert!(block.contains(self.right), "{:?} is not in: {block}", self.right);
        before.to_owned() + &after.replacen(self.right, self.wrong, 1)
    }
}

fn solution(pattern: &str) -> String {
    fs::read_to_string(solutions().join(format!("python/{pattern}.py"))).expect("it can be read")
}

#[test]
fn every_todo_has_a_wrong_solution() {
    for exercise in teaching::practice::ALL {
        let solution = solution(exercise.name);
        let mistakes = EXERCISES.iter().filter(|it| it.0 == exercise.name).flat_map(|it| it.1);
        let covered: BTreeSet<_> = mistakes.map(|it| it.offset(&solution)).collect();
        for (offset, _) in solution.match_indices("TODO") {
            let todo = solution[offset..].lines().next().unwrap_or_default();
            assert!(covered.contains(&offset), "{}: no wrong solution for {todo}", exercise.name);
        }
    }
}

#[test]
fn every_wrong_solution_is_rejected() {
    for (pattern, mistakes) in EXERCISES {
        for mistake in mistakes {
            let (scenario, expected) = mistake.verdict;
            let program = mistake.apply(&solution(pattern));
            let Some(output) = judge_python("wrong", &program, pattern, scenario) else { return };
            let (todo, said) = (mistake.todo, said(&output));
            assert_eq!(output.status.code(), Some(1), "{todo}: {said}");
            assert!(said.contains(expected), "{todo}: expected {expected:?} in: {said}");
            for crash in ["ended by itself", "of its output"] {
                assert!(!said.contains(crash), "{todo}: the program must run: {said}");
            }
            assert_no_debug_syntax(&said);
        }
    }
}

#[test]
fn reference_solutions_pass_the_same_scenarios() {
    for (pattern, mistakes) in EXERCISES {
        for scenario in BTreeSet::from_iter(mistakes.iter().map(|it| it.verdict.0)) {
            if let Some(output) = judge_python("right", &solution(pattern), pattern, scenario) {
                assert!(output.status.success(), "{pattern}: {}", said(&output));
            }
        }
    }
}

const BULLY: &[Mistake] = &[
    Mistake {
        todo: "Who leads announces",
        right: r#"self.announce("heartbeat")"#,
        wrong: "pass",
        verdict: ("rules", "Every node follows the highest node"),
    },
    Mistake {
        todo: "Who has asked",
        right: "self.now - self.asked >= PATIENCE",
        wrong: "False",
        verdict: ("rules", "When the leader crashes, only the"),
    },
    Mistake {
        todo: "Who has not heard",
        right: "self.now - self.heard >= TIMEOUT",
        wrong: "self.leader is None",
        verdict: ("rules", "When the leader crashes, only the"),
    },
    Mistake {
        todo: r#"Send "election""#,
        right: r#"self.send(node, "election")"#,
        wrong: "pass",
        verdict: ("rules", "When the leader crashes, only the"),
    },
    Mistake {
        todo: "Who has no higher",
        right: "if not self.higher:",
        wrong: "if True:",
        verdict: ("rules", "When the leader crashes, only the"),
    },
    Mistake {
        todo: "Name yourself",
        right: "self.leader = self.id",
        wrong: "pass",
        verdict: ("rules", "Every node follows the highest node"),
    },
    Mistake {
        todo: r#"Send "answer""#,
        right: r#"self.send(message["src"], "answer")"#,
        wrong: "pass",
        verdict: ("rules", "When the leader crashes, only the"),
    },
    Mistake {
        todo: "Start an election, unless",
        right: "self.start_election()",
        wrong: "self.become_leader()",
        verdict: ("rules", "When the leader crashes, only the"),
    },
    Mistake {
        todo: "A higher node takes over",
        right: "self.asked = None",
        wrong: "return",
        verdict: ("rules", "When the leader crashes, only the"),
    },
    Mistake {
        todo: "Follow",
        right: r#"self.leader = message["src"]"#,
        wrong: "pass",
        verdict: ("rules", "Every node follows the highest node"),
    },
    Mistake {
        todo: "What if it is lower",
        right: r#"message["src"] in self.higher"#,
        wrong: "True",
        verdict: ("leader-crash", "highest leads"),
    },
];

const DLOCK: &[Mistake] = &[
    Mistake {
        todo: "Bring back",
        right: "self.now + ttl",
        wrong: "self.now",
        verdict: ("rules", "A lease survives a crash of"),
    },
    Mistake {
        todo: "Return the lock",
        right: r#" and self.now < lock["until"]"#,
        wrong: "",
        verdict: ("rules", "A lock is held until its"),
    },
    Mistake {
        todo: "Note who holds",
        right: "self.save(key, [owner, token, ttl])",
        wrong: "pass",
        verdict: ("rules", "A lease survives a crash of"),
    },
    Mistake {
        todo: "Refuse it while",
        right: "return self.refuse(message, HELD)",
        wrong: r#"token = holder["token"] + 1"#,
        verdict: ("rules", "A lock is held until its"),
    },
    Mistake {
        todo: "Who holds it already",
        right: r#"token = holder["token"]"#,
        wrong: r#"token = holder["token"] + 1"#,
        verdict: ("rules", "The holder gets the same token"),
    },
    Mistake {
        todo: "Else the token",
        right: "last + 1",
        wrong: "1",
        verdict: ("rules", "A lock is held until its"),
    },
    Mistake {
        todo: "Only for the holder, by its token.\n",
        right: "if not self.is_holder(message):",
        wrong: "if True:",
        verdict: ("rules", "A renewal extends the lease"),
    },
    Mistake {
        todo: "Only for the holder, by its token.\n",
        right: "if not self.is_holder(message):",
        wrong: "if False:",
        verdict: ("rules", "Only the holder can renew a"),
    },
    Mistake {
        todo: "Only for the holder, by its token.\n",
        right: "self.hold(",
        wrong: "# self.hold(",
        verdict: ("rules", "A renewal extends the lease"),
    },
    Mistake {
        todo: "Only for the holder, by its token. What",
        right: "self.hold(",
        wrong: "# self.hold(",
        verdict: ("rules", "A release frees the lock immediately"),
    },
    Mistake {
        todo: "Only for the holder, by its token. What",
        right: "if not self.is_holder(message):",
        wrong: "if False:",
        verdict: ("rules", "Only the holder can release a"),
    },
    Mistake {
        todo: "Only for the holder, by its token. What",
        right: "self.reply(message)",
        wrong: r#"self.save(str(message["lock"]), None); self.reply(message)"#,
        verdict: ("rules", "Tokens increase after a release and"),
    },
];

const QUORUM: &[Mistake] = &[
    Mistake {
        todo: "Record `message",
        right: "!= self.majority",
        wrong: "!= 1",
        verdict: ("rules", "A node that was cut off"),
    },
    Mistake {
        todo: "Find the latest",
        right: "max(step",
        wrong: "min(step",
        verdict: ("rules", "Any majority serves the latest write"),
    },
    Mistake {
        todo: "A write needs",
        right: "latest[0][0] + 1",
        wrong: "latest[0][0]",
        verdict: ("rules", "Any majority serves the latest write"),
    },
    Mistake {
        todo: "Remember the latest",
        right: r#"step["latest"] = latest"#,
        wrong: r#"if request["type"] == "read": return self.reply(request, value=latest[1])"#,
        verdict: ("rules", "Once a read has returned an"),
    },
    Mistake {
        todo: "If `message",
        right: "self.save(key, latest)",
        wrong: "pass",
        verdict: ("rules", "An acknowledged write survives a crash"),
    },
    Mistake {
        todo: r#"Send "stored""#,
        right: r#"self.send(message["src"], "stored""#,
        wrong: r#"    self.send(message["src"], "stored""#,
        verdict: ("rules", "Any majority serves the latest write"),
    },
    Mistake {
        todo: "Record the sender",
        right: "< self.majority",
        wrong: "< 1",
        verdict: ("lossy-network", "durability"),
    },
];

const RAFT: &[Mistake] = &[
    Mistake {
        todo: "Become a candidate",
        right: "self.epoch + 1",
        wrong: "1",
        verdict: ("rules", "Any majority serves the latest write"),
    },
    Mistake {
        todo: r#"Send "request_vote""#,
        right: "length=length",
        wrong: "length=0",
        verdict: ("rules", "A node that was cut off"),
    },
    Mistake {
        todo: "Grant it",
        right: " and is_current",
        wrong: "",
        verdict: ("rules", "Any majority serves the latest write"),
    },
    Mistake {
        todo: "Promise before",
        right: r#"self.promise(self.epoch, message["src"])"#,
        wrong: "pass",
        verdict: ("power-loss", "election safety"),
    },
    Mistake {
        todo: "Promise before",
        right: r#"self.promise(self.epoch, message["src"])"#,
        wrong: r#"self.vote = message["src"]"#,
        verdict: ("rules", "A node saves its vote"),
    },
    Mistake {
        todo: "Become a candidate",
        right: "self.promise(self.epoch + 1, self.id)",
        wrong: "self.promise(self.epoch + 1, None); self.vote = self.id",
        verdict: ("rules", "A candidate saves its new term"),
    },
    Mistake {
        todo: "Grant it",
        right: r#"(message["last_term"], message["length"]) >= own"#,
        wrong: r#"message["length"] >= len(self.log)"#,
        verdict: ("rules", "A voter compares the last terms"),
    },
    Mistake {
        todo: "Count the nodes",
        right: r#" and message["granted"]"#,
        wrong: "",
        verdict: ("rules", "Any majority serves the latest write"),
    },
    Mistake {
        todo: r#"Send "append""#,
        right: "self.log[before:]",
        wrong: "self.log[before + 1:]",
        verdict: ("rules", "Any majority serves the latest write"),
    },
    Mistake {
        todo: "An earlier term",
        right: r#"message["term"] < self.epoch"#,
        wrong: "False",
        verdict: ("rules", "Any majority serves the latest write"),
    },
    Mistake {
        todo: "Else `self.follow`",
        right: "len(self.log) < before",
        wrong: "len(self.log) <= before",
        verdict: ("rules", "Any majority serves the latest write"),
    },
    Mistake {
        todo: "Where an entry",
        right: "self.log[index][0] != entry[0]",
        wrong: "False",
        verdict: ("rules", "Any majority serves the latest write"),
    },
    Mistake {
        todo: "Where an entry",
        right: "self.append(entry)",
        wrong: "pass",
        verdict: ("rules", "Any majority serves the latest write"),
    },
    Mistake {
        todo: "Where an entry",
        right: r#"self.save(f"log {removed}", None)"#,
        wrong: "pass",
        verdict: ("rules", "are also removed from its disk"),
    },
    Mistake {
        todo: "`self.apply` what",
        right: "length=length",
        wrong: "length=len(entries)",
        verdict: ("rules", "Any majority serves the latest write"),
    },
    Mistake {
        todo: "If you still lead",
        right: r#"max(self.match[node], message["hint"])"#,
        wrong: "len(self.log)",
        verdict: ("rules", "Any majority serves the latest write"),
    },
    Mistake {
        todo: "How many entries",
        right: "self.majority - 1",
        wrong: "-1",
        verdict: ("rules", "Any majority serves the latest write"),
    },
    Mistake {
        todo: "How many entries",
        right: "self.last_term(length) == self.epoch",
        wrong: "True",
        verdict: ("rules", "figure 8 of the Raft paper"),
    },
    Mistake {
        todo: "Is there a request",
        right: r#"self.values.get(request["key"])"#,
        wrong: "None",
        verdict: ("rules", "Any majority serves the latest write"),
    },
    Mistake {
        todo: "Refuse what only",
        right: "self.refuse(request)",
        wrong: r#"self.reply(request, value=self.values.get(request["key"]))"#,
        verdict: ("rules", "Any majority serves the latest write"),
    },
    Mistake {
        todo: "Refuse what only",
        right: "self.append([self.epoch, command])",
        wrong: "pass",
        verdict: ("rules", "Any majority serves the latest write"),
    },
    Mistake {
        todo: "Refuse what only",
        right: "self.waiting[len(self.log)] = request",
        wrong: r#"self.reply(request, value=self.values.get(request["key"]))"#,
        verdict: ("rules", "Any majority serves the latest write"),
    },
];
