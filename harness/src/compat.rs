//! The names and paths of earlier releases, and the modules that contain them.

#[doc(hidden)]
pub use {
    checkers::{guarantee, history, judge, linear, ordered, recorded},
    failures::{operations as vocabulary, search as exhaustive},
    processes as hosts,
    report::{export, failure_report as dossier, page, recording},
    scenario::{case, moves},
    system as subject,
};

/// Guarantees, client histories and their checkers. See [`failures::checkers`].
pub mod checkers {
    pub use failures::checkers::*;
    pub use linearizability::{ordered, recorded};

    /// The linearizability checker. See [`linearizability`].
    pub mod linear {
        #[doc(hidden)]
        pub use linearizability::Lookahead as Outlook;
        pub use linearizability::*;
    }
}

/// The runtime in which every node is a process. See [`failures::processes`].
pub mod processes {
    pub use failures::processes::*;
    #[cfg(not(target_family = "wasm"))]
    #[doc(hidden)]
    pub use failures::processes::{
        ControlClient as Voice, NodeFaults as Ills, NodeSpec as Seat, NodeView as Look,
        OwnNode as Resident, OwnPattern as Resides, ProcessConfig as Post,
        ProcessDriver as Inhabitant,
    };
}

/// Reports of the verdicts. See [`failures::report`].
pub mod report {
    pub use failures::report::*;

    /// The report of a single failure. See [`failures::report::failure_report`].
    pub mod failure_report {
        #[doc(hidden)]
        pub use failures::report::failure_report::FailureReport as Dossier;
        pub use failures::report::failure_report::*;
    }
}

/// Failure scenarios. See [`failures::scenario`].
pub mod scenario {
    pub use failures::scenario::*;

    /// The actions of a scenario. See [`failures::scenario::moves`].
    pub mod moves {
        #[doc(hidden)]
        pub use failures::scenario::moves::Targets as Whom;
        pub use failures::scenario::moves::*;
    }
}

/// The system under test. See [`failures::system`].
pub mod system {
    #[doc(hidden)]
    pub use failures::system::SystemUnderTest as Subject;
    pub use failures::system::*;
}
