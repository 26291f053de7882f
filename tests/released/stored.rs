//! A data directory of each disk format opens whole, and so do the backup and the archive beside it.
//!
//! The programs of the commit in `facts.json` wrote each fixture (`tests/upgrade/stored.rs`). Disk formats 3 to 10 come with
//! backups of formats 1 to 8.

use crate::support::stored::Stored;
use crate::support::{directory, read_hex};
use std::fs;
use std::path::Path;

macro_rules! formats {
    ($($test:ident $format:literal,)*) => {$(
        #[test]
        fn $test() {
            assert_opens_whole($format);
        }
    )*};
}

formats! {
    disk_format_1 1,
    disk_format_2 2,
    disk_format_3 3,
    disk_format_4 4,
    disk_format_5 5,
    disk_format_6 6,
    disk_format_7 7,
    disk_format_8 8,
    disk_format_9 9,
    disk_format_10 10,
}

fn assert_opens_whole(format: u32) {
    let place = directory();
    unpack(&Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/released/fixtures/disk-{format}")), place.path());
    Stored::at(place.path()).assert_opens_whole();
}

pub(crate) fn unpack(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        if path.is_dir() {
            unpack(&path, &to.join(name));
        } else if let Some(name) = name.strip_suffix(".hex") {
            fs::write(to.join(name), read_hex(path.to_str().unwrap())).unwrap();
        } else {
            fs::copy(&path, to.join(name)).unwrap();
        }
    }
}
