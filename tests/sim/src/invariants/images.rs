//! There is one metadata log: all processes have the same image at the same offset, a process never publishes
//! an older image after a newer one, and brokers have only images that a controller has committed and
//! applied.
//!
//! The contents of images are only compared.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_metadata::Image;
use vltava_model::MetadataOffset;

use super::{ProcessId, Violation};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Source {
    Controller,
    Broker,
}

#[derive(Default)]
pub struct Images {
    by_offset: BTreeMap<MetadataOffset, Arc<Image>>,
    newest: Arc<Image>,
    last: BTreeMap<(ProcessId, Source), Arc<Image>>,
}

/// An image that was not observed before, with its neighbours among those that were.
#[derive(Debug)]
pub struct NewImage {
    before: Option<Arc<Image>>,
    pub image: Arc<Image>,
    after: Option<Arc<Image>>,
}

impl NewImage {
    /// From the previous image to this one, and from this one to the next.
    pub fn transitions(&self) -> impl Iterator<Item = (&Arc<Image>, &Arc<Image>)> {
        let before = self.before.iter().map(|before| (before, &self.image));
        before.chain(self.after.iter().map(|after| (&self.image, after)))
    }
}

impl Images {
    /// The newest image that a controller has published.
    pub fn newest(&self) -> &Arc<Image> {
        &self.newest
    }

    /// Checks an image that a process has published. Returns it with its neighbours if it is new.
    pub fn observe(
        &mut self,
        process: ProcessId,
        image: Arc<Image>,
        source: Source,
    ) -> Result<Option<NewImage>, Violation> {
        let host = process.host;
        let offset = image.offset();
        if let Some(last) = self.last.get(&(process, source)) {
            if Arc::ptr_eq(last, &image) {
                return Ok(None);
            }
            if offset < last.offset() {
                return Err(format!(
                    "newest metadata: {host} shows metadata {offset} after {}",
                    last.offset()
                ));
            }
        }
        self.last.insert((process, source), image.clone());
        match source {
            Source::Broker if offset > self.newest.offset() => {
                let newest = self.newest.offset();
                return Err(format!(
                    "newest metadata: {host} shows metadata {offset}, controllers applied up to {newest}"
                ));
            }
            Source::Controller if offset > self.newest.offset() => self.newest = image.clone(),
            Source::Broker | Source::Controller => {}
        }
        if let Some(known) = self.by_offset.get(&offset) {
            return match **known == *image {
                true => Ok(None),
                false => Err(format!(
                    "equal metadata: {host} has another state at metadata offset {offset} than was seen \
                     before"
                )),
            };
        }
        let before = self.by_offset.range(..offset).next_back().map(|(_, image)| image.clone());
        let after = self.by_offset.range(offset..).next().map(|(_, image)| image.clone());
        self.by_offset.insert(offset, image.clone());
        Ok(Some(NewImage { before, image, after }))
    }
}

#[cfg(test)]
mod tests {
    use vltava_metadata::record;

    use super::*;
    use crate::host::HostId;

    fn process(host: u64, start: u32) -> ProcessId {
        ProcessId { host: HostId(host), start }
    }

    fn after(image: &Arc<Image>, level: u32) -> Arc<Image> {
        let records = [record::feature("f", level)];
        Arc::new(image.replayed(image.offset(), &records).unwrap())
    }

    #[test]
    fn another_state_at_an_offset_an_older_state_and_an_uncommitted_one_are_reported() {
        let mut images = Images::default();
        let empty = Arc::new(Image::empty());
        let one = after(&empty, 1);
        let other = after(&empty, 2);
        let two = after(&one, 2);
        assert!(images.observe(process(1, 1), one.clone(), Source::Controller).unwrap().is_some());
        assert!(
            images
                .observe(process(2, 1), two.clone(), Source::Broker)
                .unwrap_err()
                .contains("newest metadata")
        );
        assert!(images.observe(process(1, 1), two.clone(), Source::Controller).unwrap().is_some());
        assert!(images.observe(process(2, 2), two.clone(), Source::Broker).unwrap().is_none());
        assert!(
            images
                .observe(process(2, 2), one.clone(), Source::Broker)
                .unwrap_err()
                .contains("newest metadata")
        );
        assert!(
            images.observe(process(2, 3), one, Source::Broker).unwrap().is_none(),
            "another process may start from an older image"
        );
        assert!(
            images.observe(process(3, 1), other, Source::Controller).unwrap_err().contains("equal metadata")
        );
    }

    #[test]
    fn a_new_image_is_compared_with_its_neighbours() {
        let mut images = Images::default();
        let one = after(&Arc::new(Image::empty()), 1);
        let two = after(&one, 2);
        let three = after(&after(&one, 2), 3);
        let transitions = |new_image: Option<NewImage>| -> Vec<(u64, u64)> {
            let new_image = new_image.unwrap();
            new_image.transitions().map(|(from, to)| (from.offset().get(), to.offset().get())).collect()
        };
        assert_eq!(transitions(images.observe(process(1, 1), one, Source::Controller).unwrap()), []);
        assert_eq!(transitions(images.observe(process(1, 1), three, Source::Controller).unwrap()), [(1, 3)]);
        assert_eq!(
            transitions(images.observe(process(2, 1), two, Source::Controller).unwrap()),
            [(1, 2), (2, 3)]
        );
    }
}
