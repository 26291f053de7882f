//! The changelog has the sections to which the upgrade guide sends operators.

const CHANGELOG: &str = include_str!("../../CHANGELOG.md");
const RELEASED: &str = include_str!("../upgrade/releases");

/// One section at the end stands for all releases before this one.
const OLDEST_LISTED: &str = "0.11.0";

/// The version and text of each listed release, the newest first.
fn releases() -> Vec<(&'static str, &'static str)> {
    let (listed, _) = CHANGELOG.split_once(&format!("\n## Before {OLDEST_LISTED}\n")).expect("the last section");
    let sections = listed.split("\n## ").skip(1);
    sections.map(|section| section.split_once([' ', '\n']).expect("a release has text")).collect()
}

#[test]
fn every_release_is_listed() {
    let released = RELEASED.lines().filter_map(|line| line.split(' ').nth(1));
    let listed = released.skip_while(|version| *version != OLDEST_LISTED);
    let mut expected = Vec::from_iter(listed.chain([env!("CARGO_PKG_VERSION")]));
    expected.dedup();
    expected.reverse();
    assert_eq!(Vec::from_iter(releases().into_iter().map(|(version, _)| version)), expected);
}

#[test]
fn every_release_begins_with_its_upgrade_steps() {
    let releases = releases();
    for ((version, text), (previous, _)) in releases.iter().zip(&releases[1..]) {
        let heading = format!("Upgrading from {previous}");
        let mut sections = text.split("\n### ");
        let introduction = sections.next().unwrap_or_default();
        let steps = sections.next().filter(|section| section.starts_with(&heading));
        let no_steps = format!("{heading} needs no extra step.");
        assert!(
            steps.is_some() != introduction.contains(&no_steps),
            "{version} must either begin with the section {heading:?}, or say {no_steps:?}"
        );
        if introduction.contains("\nProtocol version ") {
            let is_named = steps.is_some_and(|steps| steps.contains("`synod finish-upgrade`"));
            assert!(is_named, "{version} has a new protocol version, so its steps must name `synod finish-upgrade`");
        }
        let has_stray_notice = sections.any(|section| section.starts_with("If you run"));
        assert!(!has_stray_notice, "{version}: operators see \"If you run …\" only inside {heading:?}");
    }
}
