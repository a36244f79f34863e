//! Finds the differences between two API listings that can break a dependent program's build.

use std::fmt;

use super::listing::Listing;
use super::names::Features;

/// An incompatible change.
pub(super) struct Break {
    /// A one-line description of the change.
    pub(super) summary: String,
    /// The new facts about the same subject.
    now: Vec<String>,
}

impl fmt::Display for Break {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.summary)?;
        self.now.iter().try_for_each(|fact| write!(f, "\n    now: {fact}"))
    }
}

/// Returns the changes from `released` to `current` that can break a program.
pub(super) fn breaks(released: &Listing, current: &Listing) -> Vec<Break> {
    let mut breaks = Vec::new();
    let mut add = |summary, now| breaks.push(Break { summary, now });
    for (fact, features) in &released.facts {
        match current.facts.get(fact) {
            // A trait's item may gain a default.
            None if fact.ends_with(" required") => {}
            None => {
                let subject = fact.split_inclusive(' ').next().unwrap_or_default();
                let now = current.after(subject).map(|rest| format!("{subject}{rest}"));
                let now = now.filter(|fact| !released.facts.contains_key(fact)).collect();
                add(format!("removed or changed: {fact}"), now);
            }
            Some(needed) => {
                for feature in needed.iter().filter(|it| !enables(current, features, it)) {
                    add(format!("needs the feature {feature}: {fact}"), Vec::new());
                }
            }
        }
    }
    for fact in current.facts.keys().filter(|fact| !released.facts.contains_key(*fact)) {
        if let Some(member) = fact.strip_suffix(" required")
            && let Some((owner, _)) = member.rsplit_once("::")
            && released.after(&format!("{owner} trait")).next().is_some()
        {
            add(format!("a released trait requires a new item: {member}"), Vec::new());
        }
    }
    breaks
}

/// Returns `true` if enabling `features` also enables `feature`.
fn enables(listing: &Listing, features: &Features, feature: &str) -> bool {
    let implies = |on: &String| listing.facts.contains_key(&format!("{on} enables {feature}"));
    features.contains(feature) || features.iter().any(implies)
}
