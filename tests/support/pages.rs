//! The commands in the operator's manual, for tests that run them.

/// The pages with procedures.
pub const PAGE: &str = concat!(
    include_str!("../../docs/setup.md"),
    include_str!("../../docs/members.md"),
    include_str!("../../docs/backup.md"),
    include_str!("../../docs/history.md"),
    include_str!("../../docs/troubleshooting.md"),
    include_str!("../../docs/archive.md"),
    include_str!("../../docs/reference/archive.md"),
    include_str!("../../docs/site-loss.md"),
);

/// The blocks of commands in the section with this heading.
pub fn blocks<const COUNT: usize>(heading: &str) -> [String; COUNT] {
    let (_, rest) = PAGE.split_once(&format!("# {heading}\n")).expect("the page has the section");
    let section = rest.split("\n##").next().unwrap_or_default();
    let blocks = section.split("```sh\n").skip(1);
    let blocks: Vec<String> = blocks.filter_map(|rest| Some(rest.split_once("```")?.0.into())).collect();
    blocks.try_into().unwrap_or_else(|blocks| panic!("{heading} has other blocks: {blocks:?}"))
}
