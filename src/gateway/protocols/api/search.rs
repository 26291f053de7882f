//! The parameter `contains` of a list: which names match, ignoring case.

use super::arguments::Arguments;
use super::response::ApiError;
use synod_proto::kv::command::KEY_BYTES_MAX;

/// Bytes that are not UTF-8 become characters from here on, in a private use area.
const RAW_BYTES_BEGIN: u32 = 0x10_fe00;

/// What a name must contain.
#[derive(Debug)]
pub(super) struct Search {
    part: String,
    /// The name that was tested last. It is kept for its memory.
    name: String,
    /// Number of keys that the page has passed.
    pub(super) searched: u64,
}

impl Search {
    pub(super) fn of(arguments: &Arguments<'_>) -> Result<Option<Search>, ApiError> {
        let Some(wanted) = arguments.bytes("contains").filter(|wanted| !wanted.is_empty()) else {
            return Ok(None);
        };
        if wanted.len() > KEY_BYTES_MAX {
            return Err(ApiError::bad_request(format!(
                "contains is longer than a key, which has {KEY_BYTES_MAX} bytes"
            )));
        }
        let mut part = String::new();
        fold_case(&wanted, &mut part);
        Ok(Some(Search { part, name: String::new(), searched: 0 }))
    }

    /// Takes linear time, however repetitive the name and the part are.
    pub(super) fn matches(&mut self, name: &[u8]) -> bool {
        fold_case(name, &mut self.name);
        self.name.contains(&self.part)
    }
}

fn fold_case(bytes: &[u8], folded: &mut String) {
    folded.clear();
    for chunk in bytes.utf8_chunks() {
        match chunk.valid() {
            text if text.is_ascii() => folded.push_str(text),
            // Only the end of a word tells the two forms of sigma apart, and a part may end anywhere.
            text => folded.extend(text.chars().flat_map(char::to_lowercase).map(|c| if c == 'ς' { 'σ' } else { c })),
        }
        folded.extend(chunk.invalid().iter().filter_map(|byte| char::from_u32(RAW_BYTES_BEGIN + u32::from(*byte))));
    }
    folded.make_ascii_lowercase();
}
