//! The log marks that reveal an old copy, beside nodes of the last release, and across a rollback.

use crate::builds::{Build, Release};
use crate::support::run::Run;
use crate::support::{TestCluster, start_cluster_of};
use crate::{TURN, assert_no_unknown_bytes, launch, restart, start, stop, succeed, verify};
use std::fs;
use std::process::Command;
use std::sync::PoisonError;
use std::time::Duration;

#[test]
fn marks_outlast_a_rollback() {
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let release = Build::release(Release::all().last().expect("there are releases"));
    let present = Build::present();
    let mut cluster = start_cluster_of(&release.synodd, 3, &[]);
    let put = |cluster: &mut TestCluster, value| {
        succeed(&present.synod(&cluster.endpoints(), &["put", "key", value]));
        cluster.rest(Duration::from_secs(2)); // until the nodes have synced and reported their logs
    };

    // Node 1 keeps the release. The logs of the others grow under both builds, and neither is taken for a copy.
    for build in [&present, &release, &present] {
        restart(&mut cluster, 2, build);
        restart(&mut cluster, 3, build);
        put(&mut cluster, "old");
    }
    assert_eq!(cluster.count_lines(&["must not vote"]), 0);

    let directory = cluster.data_dir(2);
    let image = directory.with_extension("image");
    let copy = r#"kill -STOP "$0"; cp -a "$1" "$2"; kill -CONT "$0""#;
    let pid = cluster.pid(2).expect("it runs").to_string();
    Command::new("sh").args(["-c", copy, &pid]).args([&directory, &image]).run().ok();
    put(&mut cluster, "new");

    // Node 3 has a mark that the image lacks, and is rolled back before the two meet.
    stop(&mut cluster, 2);
    restart(&mut cluster, 3, &release);
    put(&mut cluster, "newer");
    restart(&mut cluster, 3, &present);
    assert_no_unknown_bytes(&cluster);

    fs::remove_dir_all(&directory).expect("no process uses it");
    fs::rename(&image, &directory).expect("it is in the same directory");
    stop(&mut cluster, 1); // it has such a mark too
    launch(&mut cluster, 2, &present);

    cluster.wait_for_line(&["must not vote: n3 remembers a longer log"]);
    start(&mut cluster, 1, &release);
    cluster.wait_for_status(2, |status| status["generation"] == 2 && status["voter"] == true);
    verify(&present, &cluster.endpoints());
}
