//! The memory of large requests.

use super::*;

const MIB: usize = 1 << 20;

/// A read with this many keys of half a MiB.
fn request(halves: usize) -> Vec<u8> {
    let key = "k".repeat(MIB / 2);
    resp(&[vec!["EXISTS"], vec![&key; halves]].concat())
}

fn send(client: &mut Client, store: &mut Store, bytes: &[u8]) -> String {
    String::from_utf8_lossy(&client.send(store, bytes)).trim_end().into()
}

#[test]
fn a_request_past_a_limit_names_its_flag_and_the_next_one_runs() {
    let mut store = Store::new();
    let mut client = Client::new();
    store.shared.unit_bytes = Some(6 * MIB);
    assert_eq!(send(&mut client, &mut store, &request(11).repeat(2)), ":0\r\n:0", "each has the whole limit");
    assert!(send(&mut client, &mut store, &request(12)).ends_with("limit of 6291456 bytes (--redis-bytes)"));

    client.talk(&mut store, "MULTI");
    assert_eq!(send(&mut client, &mut store, &request(7)), "+QUEUED");
    assert!(send(&mut client, &mut store, &request(7)).ends_with("(--redis-bytes)"));
    assert!(client.talk(&mut store, "EXEC").starts_with("-EXECABORT"));

    store.shared.requests.buffer_bytes = Some(15 * MIB);
    assert!(
        send(&mut client, &mut store, &request(11)).ends_with("limit of 5242880 bytes (a third of --buffer-bytes)")
    );
    assert_eq!(send(&mut client, &mut store, &request(9)), ":0");
}

#[test]
fn large_requests_share_their_memory_and_small_ones_need_none_of_it() {
    let mut store = Store::new();
    let mut first = Client::new();
    let mut second = Client::numbered(2);
    store.shared.requests.buffer_bytes = Some(16 * MIB);
    let large = request(10);
    let (most, end) = large.split_at(large.len() - 10);
    for closes in [false, true] {
        assert_eq!(send(&mut first, &mut store, most), "");
        assert!(first.session.held_bytes() > 5 * MIB);
        assert!(send(&mut second, &mut store, &large).starts_with("-OOM nothing was done: other large requests"));
        assert_eq!(send(&mut second, &mut store, &request(7)), ":0");
        if closes {
            first.session.close(&mut store.shared);
        } else {
            assert_eq!(send(&mut first, &mut store, end), ":0");
        }
        assert_eq!(send(&mut second, &mut store, &large), ":0");
    }
}

#[test]
fn a_request_past_a_limit_uses_up_client_caching() {
    let mut store = Store::new();
    let mut client = Client::numbered(2);
    store.shared.unit_bytes = Some(6 * MIB);
    client.talk(&mut store, "HELLO 3 | CLIENT TRACKING ON OPTOUT | CLIENT CACHING NO");
    assert!(send(&mut client, &mut store, &request(12)).ends_with("(--redis-bytes)"));
    client.talk(&mut store, "GET k");
    Client::new().talk(&mut store, "SET k 1");
    assert_eq!(client.listen(&mut store), ">2 $10 invalidate *1 $1 k");
}
