//! What a load does to the plain store.

use super::{Expected, Item};
use bytes::Bytes;
use synod_proto::kv::{Answer, Load, Previous, Versioned};

impl Expected {
    /// Applies one part of a load. A part that continues a collection applies only if the key is unchanged since the
    /// part before it.
    pub(super) fn load(&mut self, load: &Load) -> Answer {
        let before = self.present.get(&load.key).cloned();
        let exists = |item: &Item| Answer::Exists { current: Versioned { value: Bytes::new(), ..item.versioned() } };
        let mut elements = match (load.continues, &before) {
            (None, Some(item)) if load.if_absent => return exists(item),
            (None, _) => Default::default(),
            (Some(_), None) => return Answer::NotFound,
            (Some(version), Some(item)) => match &item.collection {
                Some((kind, elements)) if (*kind, item.version) == (load.kind, version.get()) => {
                    self.continued_loads += 1;
                    elements.clone()
                }
                _ => {
                    self.overtaken_loads += 1;
                    return exists(item);
                }
            },
        };

        elements.extend(load.elements.iter().cloned());
        let collection = Some((load.kind, elements));
        let item = self.item(0, before, Bytes::new(), load.ttl);
        self.revision += 1;
        self.set(&load.key, item.map(|item| Item { collection, ..item }));
        Answer::Written { previous: Previous::NotAsked }
    }
}
