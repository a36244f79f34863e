//! An application of `quorum` that takes new keys of each keyspace through their whole life.

use cluster::Rng;
use cluster::call::Caller;
use platform::thread::sleep;
use quorum::{Condition, Context, Key, Level, Store, StoreError, Value};

use crate::site::{CALL_TIMEOUT, SECOND, Site};

pub(super) fn use_keyspaces(site: &Site) -> ! {
    let mut rng = Rng::from_seed(platform::random());
    loop {
        if let Ok(remote) = site.connect(&site.contacts(0)) {
            let (store, name) = (
                Store::new(Caller::over(remote), CALL_TIMEOUT),
                format!("own-{:016x}", rng.next()),
            );
            let life = Life { site, store, name };
            // After an error, the state of the key is unknown.
            let _ = match rng.below(4) {
                0 => life.of_value(&Key::from(&*life.name), &mut rng),
                1 => life.of_value(&Key::latest(&life.name), &mut rng),
                2 => life.of_cell(),
                _ => life.of_siblings(),
            };
        }
        sleep(rng.span(SECOND..=4 * SECOND));
    }
}

struct Life<'a> {
    site: &'a Site,
    store: Store,
    name: String,
}

impl Life<'_> {
    /// Compares a read and a listing of `key` with `value`.
    fn expect(&self, key: &Key, value: Option<&str>) -> Result<(), StoreError> {
        let found = self.store.get_at(key.clone(), Level::Quorum).wait()?.value;
        self.site.ledger().compare(format_args!("{key:?}"), found, value.map(Value::from));
        let listed = self.store.keys(key.clone(), None).wait()?.keys;
        self.site.ledger().compare("a listing", listed, Vec::from_iter(value.map(|_| key.clone())));
        Ok(())
    }

    fn of_value(&self, key: &Key, rng: &mut Rng) -> Result<(), StoreError> {
        // On-disk storage keeps a value above 16 KiB apart from its header.
        let value = "first".repeat(if rng.below(4) == 0 { 4_000 } else { 1 });
        self.store
            .put_at(key.clone(), value.as_str(), [Level::Quorum, Level::All][rng.index(2)])
            .wait()?;
        sleep(rng.span(SECOND / 100..=2 * SECOND));
        self.expect(key, Some(&value))?;
        match rng.below(3) {
            0 => self.store.delete(key.clone()).wait()?,
            1 => self.store.delete_at(key.clone(), Level::All).wait()?,
            _ => self.store.put_expiring(key.clone(), "brief", SECOND / 10).wait()?,
        };
        sleep(SECOND / 4);
        self.expect(key, None)
    }

    fn of_cell(&self) -> Result<(), StoreError> {
        let key = Key::cell(&self.name);
        let put = |value, condition, applies: bool| {
            let outcome = self.store.put_if(key.clone(), value, condition).wait()?;
            let what = format_args!("the success of a write if {condition:?}");
            self.site.ledger().compare(what, outcome.is_ok(), applies);
            Ok::<_, StoreError>(outcome.unwrap_or_else(|read| read.version))
        };
        put("never", Condition::Present, false)?;
        let first = put("first", Condition::Absent, true)?;
        put("second", Condition::Version(first), true)?;
        put("stale", Condition::Version(first), false)?;
        self.expect(&key, Some("second"))
    }

    fn of_siblings(&self) -> Result<(), StoreError> {
        let expect = |values: &[&str]| {
            let mut found = self.store.siblings(&self.name).wait()?;
            found.values.sort_by(|one, other| one.as_bytes().cmp(other.as_bytes()));
            self.site.ledger().compare(
                "the siblings",
                found.values,
                values.iter().map(|&it| it.into()).collect(),
            );
            Ok::<_, StoreError>(found.context)
        };
        self.store.replace(&self.name, "a", Context::default()).wait()?;
        let seen = expect(&["a"])?;
        self.store.replace(&self.name, "b", Context::default()).wait()?;
        self.store.replace(&self.name, "c", seen).wait()?;
        expect(&["b", "c"]).map(drop)
    }
}
