//! Commands and options that came after Redis 7.2, with which `against_redis` compares, or whose replies differ from it.

use super::check;

/// Redis 8.4 and Valkey 8.1: SET with IFEQ. Valkey 9.0: DELIFEQ. Redis 8.4 and Valkey 9.2: DELEX.
#[test]
fn a_value_is_compared_before_it_is_replaced_or_removed() {
    check(&[
        ("SET k b IFEQ a", "$-1"),
        ("EXISTS k", ":0"),
        ("SET k a EX 100", "+OK"),
        ("SET k b IFEQ x", "$-1"),
        ("SET k b IFEQ x GET", "$1 a"),
        ("GET k", "$1 a"),
        ("SET k b GET IFEQ a KEEPTTL", "$1 a"),
        ("TTL k", ":100"),
        ("SET k c PX 5000 ifeq b", "+OK"),
        ("PTTL k", ":5000"),
        ("SET k d IFEQ c NX", "-ERR syntax error"),
        ("SET k d XX IFEQ c", "-ERR syntax error"),
        ("SET k d IFEQ", "-ERR syntax error"),
        ("DELIFEQ k x", ":0"),
        ("DELIFEQ k c", ":1"),
        ("DELIFEQ k c", ":0"),
        ("SET k a", "+OK"),
        ("DELEX k IFEQ x", ":0"),
        ("DELEX k IFEQ a", ":1"),
        ("DELEX k IFEQ a", ":0"),
        ("SET k a", "+OK"),
        ("DELEX k", ":1"),
        ("DELEX k IFEQ", "-ERR syntax error"),
        ("DELEX k JUNK a", "-ERR syntax error"),
    ]);
}

/// Redis 7.2.
#[test]
fn clients_name_their_libraries() {
    check(&[
        ("CLIENT SETINFO LIB-NAME redis-py", "+OK"),
        ("CLIENT SETINFO lib-ver 8.2.1", "+OK"),
        ("CLIENT SETINFO LIB-NAME ''", "+OK"),
        ("CLIENT SETINFO LIB-NAME 'a b'", "-ERR lib-name cannot contain spaces, newlines or special characters."),
        ("CLIENT SETINFO JUNK a", "-ERR Unrecognized option 'JUNK'"),
        ("CLIENT NO-TOUCH ON", "+OK"),
        ("CLIENT NO-TOUCH junk", "-ERR syntax error"),
        ("WAITAOF 1 1 0", "*2 :1 :1"),
        ("BITCOUNT none x y", "-ERR value is not an integer or out of range"),
    ]);
}
