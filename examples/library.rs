//! Short examples of the client library, one per topic. `docs/rust.md` names them.
//!
//!     cargo run --example library -- [ENDPOINTS]
//!
//! It writes a few keys and removes them again, and moves the leadership.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;
use synod::client::blocking::{Client, LockOptions, MemberRole, MembersOp, Settled, Update};
use synod::client::{Options, options::ENDPOINTS_DEFAULT};
use synod::kv::{Action, ActionAnswer, Condition, Range, Ttl, Txn, TypedValue};

/// An example.
pub(crate) type Example = fn(&mut Client) -> Result<(), Box<dyn Error>>;

/// All examples, by the names that `docs/rust.md` gives them.
pub(crate) const EXAMPLES: [(&str, Example); 10] = [
    ("ranges", ranges),
    ("stream", stream),
    ("watch", watch),
    ("types", types),
    ("ttl", ttl),
    ("counters", counters),
    ("transaction", transaction),
    ("lock", lock),
    ("settle", settle),
    ("members", members),
];

#[allow(dead_code, reason = "the tests run the examples themselves")]
fn main() -> Result<(), Box<dyn Error>> {
    let endpoints = std::env::args().nth(1).unwrap_or_else(|| ENDPOINTS_DEFAULT.into());
    let endpoints: Vec<&str> = endpoints.split(',').collect();
    let mut client = Client::connect(&endpoints, Options::random()?)?;
    for (name, example) in EXAMPLES {
        example(&mut client)?;
        println!("{name}: done");
    }
    client.close()?;
    Ok(())
}

fn ranges(client: &mut Client) -> Result<(), Box<dyn Error>> {
    client.put("user/1", "ada")?;
    client.put("user/2", "bob")?;
    let users = Range::of_prefix("user/");

    // Fetches pages as the loop advances. Later pages may reflect later writes.
    for entry in client.entries(users.clone()) {
        let entry = entry?;
        println!("{:?} = {:?}", entry.key, entry.value.value);
    }

    // A consistent snapshot of the whole range, in memory.
    let snapshot = client.scan(users.clone())?;
    assert_eq!(snapshot.entries.len(), 2);

    assert_eq!(client.count(users.clone())?, 2);
    assert_eq!(client.del_range(users)?, 2);
    Ok(())
}

fn stream(client: &mut Client) -> Result<(), Box<dyn Error>> {
    client.put("config/color", "blue")?;

    // Also a consistent snapshot, but the client holds one page at a time and then delivers corrections to apply.
    let mut table = BTreeMap::new();
    let mut updates = client.updates(Range::of_prefix("config/"));
    for update in updates.by_ref() {
        match update? {
            Update::Read(page) | Update::Changed(page) => {
                for key in &page.removed {
                    table.remove(key);
                }
                table.extend(page.entries.into_iter().map(|entry| (entry.key, entry.value.value)));
            }
            Update::Restart => table.clear(),
        }
    }
    let revision = updates.revision().ok_or("the stream has not ended")?;
    println!("{table:?} at revision {revision}");

    client.del("config/color")?;
    Ok(())
}

fn watch(client: &mut Client) -> Result<(), Box<dyn Error>> {
    client.put("config/color", "blue")?;

    // Load the current configuration, then follow every change, even across node failures.
    let config = Range::of_prefix("config/");
    let present = client.scan(config.clone())?;
    let entries = present.entries.into_iter();
    let mut table: BTreeMap<_, _> = entries.map(|entry| (entry.key, entry.value.value)).collect();
    let writes = client.watch_writes(config, Some(present.revision))?;

    client.put("config/color", "red")?; // by any client, through any node
    client.del("config/color")?;
    for write in writes {
        let write = write?;
        for emptied in &write.emptied {
            table.retain(|key, _| !emptied.contains(key));
        }
        for change in write.changes {
            match change.value {
                Some(value) => table.insert(change.key, value),
                None => table.remove(&change.key),
            };
        }

        // The table never holds half of a write here.
        println!("{table:?} at revision {}", write.revision);
        if table.is_empty() {
            break;
        }
    }
    Ok(())
}

fn types(client: &mut Client) -> Result<(), Box<dyn Error>> {
    client.put("shared/host", "db1")?;
    for entry in client.entries(Range::of_prefix("shared/").with_types()) {
        let entry = entry?;
        match entry.typed_value() {
            TypedValue::String(value) => println!("{:?} = {value:?}", entry.key),
            TypedValue::Collection(type_name) => println!("{:?} is a {type_name}", entry.key),
        }
    }
    client.del("shared/host")?;
    Ok(())
}

fn ttl(client: &mut Client) -> Result<(), Box<dyn Error>> {
    let half_minute = Duration::from_secs(30);
    client.put_with_ttl("session/7", "ada", half_minute)?;
    assert!(!client.put_if_absent_with_ttl("session/7", "bob", half_minute)?);

    client.expire("session/7", 2 * half_minute)?;
    assert!(matches!(client.ttl("session/7")?, Some(Ttl::After(ms)) if ms <= 60_000));
    client.expire("session/7", Ttl::Never)?;
    assert_eq!(client.ttl("session/7")?, Some(Ttl::Never));

    client.del("session/7")?;
    assert_eq!(client.ttl("session/7")?, None);
    Ok(())
}

fn counters(client: &mut Client) -> Result<(), Box<dyn Error>> {
    assert_eq!(client.incr("visits", 1)?, 1);
    assert_eq!(client.incr("visits", 10)?, 11);

    // Reads several keys at once. The results are in the order of the keys.
    let found = client.get_many(["visits", "visitors"])?;
    assert!(found[0].is_some() && found[1].is_none());

    client.del("visits")?;
    Ok(())
}

fn transaction(client: &mut Client) -> Result<(), Box<dyn Error>> {
    let version = client.put("stock", "5")?;

    // The order is placed only if the stock is unchanged since it was read.
    let order = Txn::when([Condition::version("stock", version), Condition::absent("order/17")])
        .then([Action::incr("stock", -1), Action::put("order/17", "one red chair")])
        .otherwise([Action::get("stock")]);
    let done = client.txn(order)?;
    assert!(done.held);
    assert_eq!(done.answers, [ActionAnswer::Number(4), ActionAnswer::Done]);

    client.txn(Txn::default().then([Action::del("stock"), Action::del("order/17")]))?;
    Ok(())
}

fn lock(client: &mut Client) -> Result<(), Box<dyn Error>> {
    let options = LockOptions::default(); // a 10 s TTL, and a wait of up to 30 s
    let mut lock = client.lock("nightly", &options)?.ok_or("someone else holds the lock")?;
    println!("the token for other systems is {}", lock.token());
    for part in 1..=3 {
        // Fails if the lock could not be renewed, or was broken. Someone else may then hold it.
        lock.renew()?;

        // Takes effect only while the lock is held, however late it arrives.
        let report = Action::put("report", format!("part {part}"));
        assert!(client.txn(Txn::when([lock.condition()]).then([report]))?.held);
    }

    lock.release()?; // also fails if the lock was lost
    client.del("report")?;
    Ok(())
}

fn settle(client: &mut Client) -> Result<(), Box<dyn Error>> {
    if let Err(error) = client.put("greeting", "hello") {
        // Without a `WriteId`, the write was not done. With one, no majority answered in time. Any client can settle
        // the write, until about 15 seconds after its deadline.
        let write = client.unknown_write().ok_or(error)?;
        match client.settle(write)? {
            Settled::Done(done) => println!("it was done at revision {}", done.revision),
            Settled::Never => println!("it was not done, and never will be"),
        }
    }

    client.del("greeting")?;
    Ok(())
}

fn members(client: &mut Client) -> Result<(), Box<dyn Error>> {
    let seen = client.members()?;
    let mut voters = seen.members.iter().filter(|member| member.role == MemberRole::Voter);
    let next = voters.next_back().expect("a cluster has a voter").node;

    // Waits until the change is complete. `MembersOp::Change` adds and removes members in the same way.
    let limit = Some(Duration::from_secs(10));
    let on_wait = |_: &_, reason: &str| println!("waiting: {reason}");
    let after = client.change_members(&seen, MembersOp::Leader(next), limit, on_wait)?;
    assert_eq!(after.leader, Some(next));
    Ok(())
}
