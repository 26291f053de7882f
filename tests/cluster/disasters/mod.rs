//! Each disaster in `docs/troubleshooting.md` with real nodes: the advice, and that following it brings the data back.
//!
//! Not here: all combinations of the nodes' states (the unit tests of `cli::diagnosis`).

mod site;

use crate::support::pages::{PAGE, blocks};
use site::Mode::{self, Cluster, Join, Secure};
use site::Site;
use std::collections::BTreeSet;
use std::os::unix::fs::FileExt;

const DIAGNOSES: &str = include_str!("../../../docs/reference/diagnosis.md");

/// A disaster.
struct Row {
    /// Its heading in the document.
    section: &'static str,
    cluster: (u16, Mode),
    cause: fn(&mut Site),
    steps: &'static [Step],
}

/// The name of a diagnosis, words of its advice, and what the operator does with that advice.
type Step = (&'static str, &'static str, fn(&mut Site, &str));

/// Makes a test of each row, so that they run in parallel.
macro_rules! table {
    ($($name:ident: $row:expr,)*) => {
        const ROWS: &[Row] = &[$($row),*];
        $(#[test] fn $name() { play(&$row); })*
    };
}

table! {
    a_lost_disk_is_recovered: Row {
        section: "Losing a disk",
        cluster: (3, Join),
        cause: |site| site.lose(&[3]),
        steps: &[
            ("node_down", "gone for good, start the node empty under the same id", |site, _| {
                site.run("synod debug 1 fault drop 3 5m"); // delays the recovery
                site.start(&[3]);
            }),
            ("recovering", "recovers by itself", |site, _| drop(site.run("synod debug 1 fault clear"))),
        ],
    },
    an_empty_node_waits_for_a_node_that_is_down: Row {
        section: "Losing a disk",
        cluster: (3, Cluster),
        cause: |site| {
            site.stop(&[2]);
            site.lose(&[3]);
            site.start(&[3]);
        },
        steps: &[("no_majority", "start n2 with the old data", |site, _| site.start(&[2]))],
    },
    a_dead_majority_is_salvaged: Row {
        section: "A lost majority",
        cluster: (3, Join),
        cause: |site| site.lose(&[1, 3]),
        steps: &[
            ("no_majority", "gone for good, run `synod salvage` on the directory of n2", salvage),
            ("waits_for_init_restored", "--restored 1=db1:7001 2=db2:7001 3=db3:7001`", found_salvaged),
        ],
    },
    an_emptied_majority_is_salvaged: Row {
        section: "A lost majority",
        cluster: (3, Cluster),
        cause: |site| {
            site.lose(&[1, 3]);
            site.start(&[1, 3]);
        },
        steps: &[("lost_majority", "run `synod salvage` on the directory of n2", |site, advice| {
            site.wait_for("synod --endpoints db1:7001 --timeout 200ms get a", |shown| {
                shown.contains("no_quorum") && shown.contains("lost its data") && !shown.contains("founded") && !shown.contains("initialized")
            });
            salvage(site, advice);
        })],
    },
    one_emptied_endpoint_leads_to_the_surviving_node: Row {
        section: "A lost majority",
        cluster: (3, Join),
        cause: |site| {
            site.move_aside(&[1, 3]);
            site.start(&[1, 3]);
            site.endpoints = vec![1];
        },
        steps: &[("lost_majority", "if the old data of n1 and n3 still exists", |site, _| {
            site.lose(&[1, 3]);
            site.run("mv /data/1.old /data/1; mv /data/3.old /data/3");
            site.start(&[1, 3]);
        })],
    },
    a_restore_is_completed_after_every_mistake: Row {
        section: "All data is lost",
        cluster: (3, Join),
        cause: |site| {
            site.run("synod put later 1; synod backup other.snap");
            site.lose(&[1, 2, 3]);
            site.start(&[1, 2]);
            site.endpoints = vec![1];
        },
        steps: &[
            ("nodes_missing", "Do not initialize a cluster before all nodes answer", |site, _| site.start(&[3])),
            ("waits_for_init", "restore a backup on each", |site, _| restore(site, "monday.snap", &[2])),
            ("partial_restore", "leave n2 alone. Stop n1 and n3", |site, _| restore(site, "other.snap", &[1, 3])),
            ("different_backups", "move their directories aside", |site, _| restore(site, "monday.snap", &[1, 3])),
            ("waits_for_init_restored", "1=db1:7001 2=db2:7001 3=db3:7001`", run_command),
        ],
    },
    a_read_replica_outside_the_endpoints_is_salvaged: Row {
        section: "A lost majority",
        cluster: (1, Join),
        cause: |site| {
            site.start(&[7]);
            site.run("synod members add --replica 7=db7:7001; synod --endpoints db7:7001 get c");
            site.lose(&[1]);
            site.start(&[1]);
        },
        steps: &[
            ("lost_majority", "on the directory of n7. Then stop all old nodes", |site, _| site.stop(&[7])),
            ("nodes_missing", "start db7:7001 with the old data", |site, _| site.start(&[7])),
            ("lost_majority", "on the directory of n7", |site, advice| salvage_named(site, advice, &[1])),
            ("waits_for_init_restored", "", run_command),
        ],
    },
    a_removed_member_is_salvaged: Row {
        section: "A lost majority",
        cluster: (2, Join),
        cause: |site| {
            site.run("synod members remove 2");
            site.endpoints = vec![1];
            site.wait_for("synod --endpoints db2:7001 --output json status", |shown| shown.contains("\"removed\""));
            site.lose(&[1]);
            site.start_as(1, "--id 1 --join db1:7001");
        },
        steps: &[
            ("lost_majority", "on the directory of n2", |site, advice| salvage_named(site, advice, &[1, 2])),
            ("waits_for_init_restored", "", run_command),
        ],
    },
    logs_that_were_set_aside_before_any_snapshot_are_salvaged: Row {
        section: "All data is lost",
        cluster: (2, Join),
        cause: |site| {
            site.stop(&[1, 2]);
            site.run("rm -f /data/*/snap-*.snap");
            for node in 1..=2 {
flip_bit(site, node);
}
            site.start_all();
        },
        steps: &[
            ("all_data_lost", "directories of n1 and n2", |site, advice| salvage_named(site, advice, &[1, 2])),
            ("waits_for_init_restored", "", run_command),
        ],
    },
    a_restored_cluster_with_damaged_logs_is_salvaged_with_its_later_writes: Row {
        section: "All data is lost",
        cluster: (3, Join),
        cause: |site| {
            site.run("synod put c old; synod backup old.snap");
            restore(site, "old.snap", &[1, 2, 3]);
            site.run("synod init --restored 1=db1:7001 2=db2:7001 3=db3:7001; synod put c 3");
            site.wait_until_healthy();
            site.stop(&[1, 2, 3]);
            for node in 1..=3 {
flip_bit(site, node);
}
            site.start_all();
        },
        steps: &[
            ("all_data_lost", "directories of n1, n2 and n3", |site, advice| salvage_named(site, advice, &[1, 2, 3])),
            ("waits_for_init_restored", "", run_command),
        ],
    },
    a_machine_that_is_gone_is_taken_out_of_join: Row {
        section: "All data is lost",
        cluster: (2, Join),
        cause: |site| {
            site.lose(&[2]);
            restore(site, "monday.snap", &[1]);
        },
        steps: &[
            ("nodes_missing", "take it out of --endpoints, and restart the nodes without it in --join", |site, _| {
                site.endpoints = vec![1];
                site.stop(&[1]);
                site.start_as(1, "--id 1 --join db1:7001");
            }),
            ("waits_for_init_restored", "--restored 1=db1:7001`", run_command),
        ],
    },
    a_machine_that_is_gone_is_taken_out_of_the_list_after_a_restore: Row {
        section: "All data is lost",
        cluster: (2, Cluster),
        cause: |site| {
            site.lose(&[1, 2]);
            site.start(&[1]);
        },
        steps: &[("nodes_missing", "--cluster. If the cluster had data, first restore a backup on each", |site, _| {
            site.endpoints = vec![1];
            site.lose(&[1]);
            site.run("synod restore monday.snap --data-dir /data/1");
            site.start_as(1, "--id 1 --cluster 1=db1:7001");
        })],
    },
    restored_nodes_get_the_flags_of_the_others: Row {
        section: "All data is lost",
        cluster: (2, Join),
        cause: |site| {
            restore(site, "monday.snap", &[1]);
            site.lose(&[2]);
            site.run("synod restore monday.snap --data-dir /data/2");
            site.start_with(2, "--cluster-name other");
        },
        steps: &[
            ("wrong_name", "stop n2, move its directory aside, restore the same backup there again", |site, _| {
                site.move_aside(&[2]);
                site.run("synod restore monday.snap --data-dir /data/2");
                site.start_with(2, "--read-lease 200ms");
            }),
            ("wrong_flag", "restart n2 without --read-lease", |site, _| restart(site, 2)),
            ("waits_for_init_restored", "", run_command),
        ],
    },
    an_emptied_node_gets_the_read_lease_of_its_cluster: Row {
        section: "Losing a disk",
        cluster: (3, Join),
        cause: |site| {
            site.lose(&[3]);
            site.start_with(3, "--read-lease 200ms");
        },
        steps: &[("wrong_flag", "restart n3 without --read-lease", |site, _| restart(site, 3))],
    },
    a_removed_member_is_added_again: Row {
        section: "A running node reports a problem",
        cluster: (2, Join),
        cause: |site| drop(site.run("synod members remove 2")),
        steps: &[("not_a_member", "add it again with `synod members add 2=db2:7001`", run_command)],
    },
    a_single_node_with_join_keeps_its_damaged_log: Row {
        section: "Damage",
        cluster: (1, Join),
        cause: |site| {
            damage_log(site);
            site.start_all();
            let log = site.wait_for_exit(1);
            assert!(log.contains("keep it as it is"), "{log}");
            assert!(!site.run("ls /data/1").contains(".damaged"));
        },
        steps: &[
            ("no_answer", "keep its directory", |site, _| restore(site, "/data/1.old/snap-*.snap", &[1])),
            ("waits_for_init_restored", "", run_command),
        ],
    },
    a_single_node_with_a_damaged_log_is_salvaged: Row {
        section: "Damage",
        cluster: (1, Cluster),
        cause: |site| {
            damage_log(site);
            site.start_all();
            let log = site.wait_for_exit(1);
            assert!(log.contains("keep it as it is") && log.contains("`synod salvage`"), "{log}");
        },
        steps: &[
            ("no_answer", "keep its directory, which `synod salvage` may still read", |site, _| {
                let (_, shown) = site.try_run("synod salvage saved.snap --data-dir /data/1");
                assert!(shown.contains("add --past-damage"), "{shown}");
                site.run("synod salvage saved.snap --data-dir /data/1 --past-damage");
                restore(site, "saved.snap", &[1]);
            }),
        ],
    },
    a_damaged_node_without_peers_or_leader_is_salvaged_while_it_runs: Row {
        section: "Damage",
        cluster: (1, Cluster),
        cause: |site| {
            site.run("synod debug 1 fault acceptor down 5m"); // delays the repair
            flip_bit(site, 1);
            site.run("synod debug 1 scrub now");
        },
        steps: &[("damage", "without a leader `synod salvage --past-damage`", |site, _| {
            site.run("synod salvage saved.snap --data-dir /data/1 --past-damage");
            restore(site, "saved.snap", &[1]);
        })],
    },
    a_node_that_cannot_repair_its_damage_recovers: Row {
        section: "Damage",
        cluster: (3, Join),
        cause: |site| {
            site.run("synod debug 2 fault acceptor down 5m"); // delays the repair
            flip_bit(site, 2);
            site.run("synod debug 2 scrub now");
        },
        steps: &[
            ("damage", "keep the other nodes up", |site, _| {
                site.try_run("synod debug 2 fault clear"); // the acceptor reads the log, so the node is stranded
            }),
            ("damage", "stop n2, move its directory aside, repair the disk, and start it with an empty one", |site, _| {
                site.move_aside(&[2]);
                site.start(&[2]);
            }),
        ],
    },
    a_leftover_cluster_is_stopped: Row {
        section: "Two clusters",
        cluster: (1, Join),
        cause: |site| {
            site.start_as(2, "--id 1 --cluster 1=db2:7001");
            site.endpoints.push(2);
        },
        steps: &[
            ("two_clusters", "keep its directories", |site, _| site.stop(&[2])),
            ("unused_endpoint", "take db2:7001 out of --endpoints", |site, _| site.endpoints.truncate(1)),
        ],
    },
    a_member_that_founded_its_own_cluster_gets_its_directory_back: Row {
        section: "Wrong data directories",
        cluster: (3, Join),
        cause: |site| {
            site.move_aside(&[3]);
            site.start_as(3, "--id 3 --cluster 3=db3:7001");
        },
        steps: &[("wrong_directory", "start them with their own directories", |site, _| {
            site.stop(&[3]);
            site.run("mv /data/3 /data/3.other; mv /data/3.old /data/3");
            site.start(&[3]);
        })],
    },
    a_member_that_was_restored_is_started_empty: Row {
        section: "Wrong data directories",
        cluster: (3, Cluster),
        cause: |site| restore(site, "monday.snap", &[3]),
        steps: &[("stray_backup", "stop n3, move the restored directory aside", |site, _| {
            site.move_aside(&[3]);
            site.start(&[3]);
        })],
    },
    a_stalled_node_serves_again: Row {
        section: "A stalled node",
        cluster: (3, Join),
        cause: |site| {
            site.run("synod members leader 1; synod debug 3 fault slow-sync 4s 5m");
            site.keep_writing();
        },
        steps: &[("stalled", "check the disk of n3", |site, _| drop(site.run("synod debug 3 fault clear")))],
    },
    full_disks_can_be_salvaged_and_freed: Row {
        section: "A full disk",
        cluster: (1, Join),
        cause: |site| {
            site.stop(&[1]);
            site.start_with(1, "--disk-reserve 1000000GiB");
        },
        steps: &[("full_disk", "`synod salvage` can write a backup", |site, _| {
            let salvage = "synod salvage saved.snap --force --data-dir /data/1 && synod inspect --count saved.snap";
            site.wait_for(salvage, |shown| shown.ends_with("\n3\n"));
            site.stop(&[1]);
            site.start(&[1]);
        })],
    },
    a_diverged_node_is_restarted: Row {
        section: "Divergence",
        cluster: (3, Join),
        cause: |site| drop(site.run("synod debug 3 fault corrupt; synod put a 1; synod put a 1")),
        steps: &[("diverged", "keep a copy of its directory and its log, and restart n3", |site, _| restart(site, 3))],
    },
    a_new_node_is_corrected_and_added: Row {
        section: "A running node reports a problem",
        cluster: (1, Join),
        cause: |site| {
            site.start_with(2, "--cluster-name other");
            site.endpoints.push(2);
        },
        steps: &[
            ("wrong_name", "start n2 with --cluster-name synod and a new directory", |site, _| {
                site.move_aside(&[2]);
                site.start(&[2]);
            }),
            ("not_a_member", "run `synod members add 2=db2:7001`", run_command),
        ],
    },
    a_member_without_tls_gets_its_certificate: Row {
        section: "A running node reports a problem",
        cluster: (3, Secure),
        cause: |site| {
            site.lose(&[3]);
            site.start_as(3, "--id 3 --join db1:7001,db2:7001");
        },
        steps: &[("no_tls", "restart n3 with --tls-cert", |site, _| restart(site, 3))],
    },
    an_empty_node_with_the_id_of_a_running_member_gets_a_new_one: Row {
        section: "A running node reports a problem",
        cluster: (1, Join),
        cause: |site| {
            site.start_as(2, "--id 1 --join db1:7001");
            site.endpoints = vec![2];
        },
        steps: &[
            ("id_in_use", "with a new id and a new directory", |site, _| {
                site.move_aside(&[2]);
                site.start(&[2]);
                site.endpoints = vec![1, 2];
            }),
            ("not_a_member", "run `synod members add 2=db2:7001`", run_command),
        ],
    },
    wrong_flags_are_corrected_before_the_founding: Row {
        section: "All data is lost",
        cluster: (2, Join),
        cause: |site| {
            site.lose(&[1, 2]);
            site.start(&[1]);
            site.start_as(2, "--id 1 --join db1:7001");
        },
        steps: &[
            ("duplicate_id", "needs its own id", |site, _| {
                site.lose(&[2]);
                site.start_as(2, "--id 2 --cluster 1=db1:7001,2=db2:7001");
            }),
            ("mixed_flags", "restart n2 with --join", |site, _| restart(site, 2)),
            ("waits_for_init", "restore a backup on each", |site, _| restore(site, "monday.snap", &[1, 2])),
            ("waits_for_init_restored", "1=db1:7001 2=db2:7001`", run_command),
        ],
    },
    a_second_process_with_one_id_is_stopped: Row {
        section: "A running node reports a problem",
        cluster: (1, Join),
        cause: |site| {
            site.stop(&[1]);
            site.run("cp -r /data/1 /data/2");
            site.start(&[1]);
            site.start_as(2, "--id 1 --join db2:7001");
            site.endpoints.push(2);
        },
        steps: &[("duplicate_id", "stop both", |site, _| {
            site.stop(&[1, 2]);
            site.endpoints.pop();
            site.start(&[1]);
        })],
    },
}

fn play(row: &Row) {
    let mut site = Site::found(row.cluster.0, row.cluster.1);
    (row.cause)(&mut site);
    for (name, words, follow) in row.steps {
        let advice = site.wait_for_advice(name, words);
        follow(&mut site, &advice);
    }
    site.wait_until_healthy();
    site.check_data();
}

/// Runs the first command that the advice quotes.
fn run_command(site: &mut Site, advice: &str) {
    site.run(advice.split('`').nth(1).expect("the advice has a command"));
}

fn restore(site: &mut Site, backup: &str, nodes: &[u16]) {
    site.move_aside(nodes);
    for id in nodes {
        site.run(&format!("synod restore {backup} --data-dir /data/{id}"));
    }
    site.start(nodes);
}

fn restart(site: &mut Site, node: u16) {
    site.stop(&[node]);
    site.start(&[node]);
}

/// Salvages the directories that the advice names, stops their nodes, and restores the result on `nodes`.
fn salvage_named(site: &mut Site, advice: &str, nodes: &[u16]) {
    let (_, named) = advice.split_once("`synod salvage` on the director").expect("the advice is to salvage");
    let words = named.split('.').next().unwrap_or_default().split([' ', ',']);
    let named: Vec<u16> = words.filter_map(|word| word.strip_prefix('n')?.parse().ok()).collect();
    let directories: String = named.iter().map(|id| format!(" --data-dir /data/{id}")).collect();
    site.stop(&named);
    site.run(&format!("synod salvage saved.snap{directories}"));
    restore(site, "saved.snap", nodes);
}

/// Salvages node 2 while it runs, as the advice says, and starts all nodes on the result.
fn salvage(site: &mut Site, _: &str) {
    let [start, _] = blocks("Restoring");
    let (restore, _) = start.split_once("&&").expect("two commands");
    let restore = restore.replace("monday.snap", "saved.snap");
    // Node 2 keeps running. If it writes meanwhile, the message says to try again.
    site.wait_for("synod salvage saved.snap --data-dir /data/2", |shown| shown.contains("read 1 of 3 voters"));
    site.stop(&[1, 2, 3]);
    site.run("mv data old; mkdir data");
    for id in 1..=3 {
        site.run(&restore.replace("/data/new", &format!("/data/{id}")));
    }
    site.start_all();
}

/// The rest of the restore.
fn found_salvaged(site: &mut Site, _: &str) {
    let [_, found] = blocks("Restoring");
    let shown = site.run(&found.replace("monday.snap", "saved.snap"));
    assert!(shown.ends_with("3 of 3 keys\n"), "{shown}");
    site.wait_until_healthy();
    site.run("synod verify && synod backup new.snap");
}

/// Stops node 1, and damages its log before the snapshot that the backup has caused.
fn damage_log(site: &mut Site) {
    site.stop(&[1]);
    flip_bit(site, 1);
}

/// In the first record of the log.
fn flip_bit(site: &Site, node: u16) {
    let path = site.path(&format!("data/{node}/wal-0000000001.log"));
    let log = std::fs::File::options().read(true).write(true).open(path);
    let log = log.expect("the log");
    let offset = 4096 + 50;
    let mut byte = [0];
    log.read_exact_at(&mut byte, offset).expect("it can be read");
    log.write_all_at(&[byte[0] ^ 1], offset).expect("it can be written");
}

#[test]
fn every_disaster_and_diagnosis_of_the_document_has_a_row() {
    let (_, recovery) = PAGE.split_once("\n## Recovery\n").expect("the page has the chapter");
    let recovery = recovery.split("\n## ").next().unwrap_or_default();
    for section in recovery.lines().filter_map(|line| line.strip_prefix("### ")) {
        assert!(ROWS.iter().any(|row| row.section == section), "{section:?} has no row");
    }
    for Row { section, .. } in ROWS {
        assert!(PAGE.contains(&format!("### {section}\n")), "{section:?} is no section");
    }

    let (_, names) = DIAGNOSES.split_once("## Names\n").expect("the page has the section");
    let items = names.split("\n#").next().unwrap_or_default().split("\n* ").skip(1);
    let documented = BTreeSet::from_iter(items.flat_map(|item| item.split('`').skip(1).step_by(2)));
    // These endanger no data, and last only moments between real nodes on one machine.
    let passing = ["no_leader", "not_connected", "unreachable"];
    // This one needs the programs of a release. The unit tests of `cli::diagnosis` have it.
    let of_upgrades = ["old_build"];
    let played = ROWS.iter().flat_map(|row| row.steps).map(|(name, ..)| *name);
    assert_eq!(documented, BTreeSet::from_iter(played.chain(passing).chain(of_upgrades)));
}
