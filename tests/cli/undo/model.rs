//! `synod undo` against a model that keeps a copy of the store for every revision. `SEED=n` chooses another run.

use super::undo_beside;
use crate::support::seeds::seed;
use crate::support::{PATIENCE, client, start_cluster};
use fastrand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use synod::client::blocking::Client;
use synod::kv::{Action, Expires, Range, Txn};

const ROUNDS: usize = 60;
/// Keys and values are few, so that a key often returns to an earlier state.
const KEYS: [&str; 6] = ["a/1", "a/2", "a/3", "b/1", "b/2", "b/3"];
const VALUES: [&str; 2] = ["x", "y"];
const LEASE: &str = "lease";

/// A value, and whether it has the lease.
type State = (&'static str, bool);
type Changes = BTreeMap<&'static str, Option<State>>;

/// The store after a revision, and the keys that the revision has changed.
#[derive(Clone, Debug, Default)]
struct Revision {
    store: BTreeMap<&'static str, State>,
    changed: BTreeSet<&'static str>,
}

/// The index is the revision.
struct Model(Vec<Revision>);

impl Model {
    fn last(&self) -> usize {
        self.0.len() - 1
    }

    fn at(&self, revision: usize, key: &str) -> Option<State> {
        self.0[revision].store.get(key).copied()
    }

    fn apply(&mut self, changes: &Changes) {
        let mut store = self.0[self.last()].store.clone();
        for (key, state) in changes {
            match state {
                Some(state) => store.insert(key, *state),
                None => store.remove(key),
            };
        }
        self.0.push(Revision { store, changed: changes.keys().copied().collect() });
    }

    /// Changes up to three keys in one revision, in the model and in the cluster.
    fn write(&mut self, rng: &mut Rng, client: &mut Client) {
        let mut changes = Changes::new();
        for _ in 0..rng.usize(1..=3) {
            let key = KEYS[rng.usize(..KEYS.len())];
            let is_put = self.at(self.last(), key).is_none() || rng.u8(..3) > 0;
            changes.insert(key, is_put.then(|| (VALUES[rng.usize(..VALUES.len())], rng.u8(..4) == 0)));
        }
        let actions = changes.iter().map(|(key, state)| match *state {
            Some((value, true)) => Action::put_with_lease(*key, value, LEASE),
            Some((value, false)) => Action::put(*key, value),
            None => Action::del(*key),
        });
        client.txn(Txn::default().then(actions)).expect("written");
        self.apply(&changes);
    }

    /// What an undo of these revisions would write, and its conflicts.
    fn plan(&self, undone: &[usize], prefix: &str, is_forced: bool) -> (Changes, BTreeSet<&'static str>) {
        let mut writes = Changes::new();
        let mut skipped = BTreeSet::new();
        for key in KEYS.into_iter().filter(|key| key.starts_with(prefix)) {
            let own = Vec::from_iter(undone.iter().copied().filter(|at| self.0[*at].changed.contains(key)));
            let Some(old) = own.first().map(|first| self.at(first - 1, key)) else { continue };
            // What each undone change has left must be what the next one has found, or what the key holds now.
            let ends = own[1..].iter().map(|next| next - 1).chain([self.last()]);
            let is_untouched = own.iter().zip(ends).all(|(at, end)| self.at(*at, key) == self.at(end, key));
            if old == self.at(self.last(), key) {
                continue;
            }
            let leaves_out_a_key = |at: &usize| self.0[*at].changed.iter().any(|other| !other.starts_with(prefix));
            let is_one_sided = self.at(self.last(), key).is_some() && own.iter().any(leaves_out_a_key);
            let was_back = (own[own.len() - 1] + 1..self.last()).any(|at| self.at(at, key) == old);
            let is_used_up = was_back && self.at(self.last(), key).is_none();
            if (is_untouched && !is_one_sided && !is_used_up) || is_forced {
                writes.insert(key, old);
            } else {
                skipped.insert(key);
            }
        }
        (writes, skipped)
    }

    /// Whether the key has another version than at this revision. An absent key has none.
    fn has_new_version(&self, revision: usize, key: &str) -> bool {
        let exists = self.at(revision, key).or(self.at(self.last(), key)).is_some();
        exists && self.0[revision + 1..].iter().any(|later| later.changed.contains(key))
    }

    #[track_caller]
    fn assert_matches(&self, client: &mut Client, context: &str) {
        let snapshot = client.scan(Range::default().with_details()).expect("read");
        let found = snapshot.entries.iter().map(|entry| {
            let (details, entry) = entry.split_details().expect("it has details");
            (entry.key.clone(), entry.typed_value(), details.expires != Some(Expires::Never))
        });
        let expected = self.0[self.last()].store.iter().map(|(key, (value, is_leased))| {
            (bytes::Bytes::from(*key), synod::kv::TypedValue::String((*value).into()), *is_leased)
        });
        assert_eq!(Vec::from_iter(found), Vec::from_iter(expected), "{context}");
        assert_eq!(snapshot.revision, self.last() as u64, "{context}");
    }
}

#[test]
fn an_undo_takes_back_what_the_model_does() {
    let mut rng = Rng::with_seed(seed());
    let cluster = start_cluster(1, &[]);
    let mut client = client(&cluster.addresses(), PATIENCE);
    client.txn(Txn::of(Action::grant(LEASE, Duration::from_secs(3600)))).expect("granted");
    let mut model = Model(vec![Revision::default()]);
    for _ in 0..ROUNDS {
        for _ in 0..rng.usize(1..5) {
            model.write(&mut rng, &mut client);
        }
        // Earlier undos are among these revisions.
        let recent = model.last().saturating_sub(7) + 1..=model.last();
        let first = rng.usize(recent);
        let is_to = rng.u8(..5) == 0;
        let undone = Vec::from_iter((first..=model.last()).filter(|at| is_to || *at == first || rng.bool()));
        let prefix = ["", "", "a/"][rng.usize(..3)];
        let is_forced = rng.u8(..6) == 0;
        let is_partial = rng.bool();
        let mut words = Vec::from_iter(undone.chunk_by(|one, next| one + 1 == *next).map(|run| match run {
            [first, .., last] => format!("{first}..{last}"),
            _ => run[0].to_string(),
        }));
        rng.shuffle(&mut words);
        if is_to {
            words = vec![format!("--to={}", first - 1), "--yes".into()];
        }
        words.push(format!("--prefix={prefix}"));
        words.extend(is_forced.then(|| "--force".into()));
        words.extend(is_partial.then(|| "--partial".into()));
        words.extend((rng.u8(..3) == 0).then(|| format!("--data-dir={}", cluster.data_dir(1).display())));

        let planned_at = model.last();
        let (mut writes, mut skipped) = model.plan(&undone, prefix, is_forced);
        if !is_partial && !skipped.is_empty() {
            writes.clear();
        }
        let meanwhile = if writes.is_empty() { 0 } else { rng.usize(..3) };
        let ran = undo_beside(&cluster, &words, || {
            for _ in 0..meanwhile {
                model.write(&mut rng, &mut client);
            }
        });
        // A key that someone else has deleted meanwhile needs no delete.
        writes.retain(|key, state| state.is_some() || model.at(model.last(), key).is_some());
        skipped.extend(writes.keys().filter(|key| !is_forced && model.has_new_version(planned_at, key)));
        writes.retain(|key, _| !skipped.contains(key) && (is_partial || skipped.is_empty()));
        if !writes.is_empty() {
            model.apply(&writes);
        }

        let context = format!("undo {words:?} at revision {planned_at}: {ran:#?}");
        model.assert_matches(&mut client, &context);
        let action = if is_partial { "skip\t" } else { "conflict\t" };
        let named = ran.stdout.lines().filter_map(|line| line.strip_prefix(action)?.split('\t').next());
        assert_eq!(BTreeSet::from_iter(named), skipped, "{context}");
        assert_eq!(ran.code, Some((!skipped.is_empty()).into()), "{context}");
    }
}
