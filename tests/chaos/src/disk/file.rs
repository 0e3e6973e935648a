//! A file that can lose unsynced data in a power cut.
//!
//! The backing file always holds what programs read. For each block changed since the last sync, the durable
//! content is kept in memory, so that a power cut can restore it: entirely, or at random by block and sector.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use rand::rngs::StdRng;
use rand::{Rng, RngExt};

/// Changes are tracked in blocks of this size, like pages in a page cache.
pub const BLOCK: u64 = 4096;

/// The unit that a disk writes atomically.
const SECTOR: usize = 512;

/// What a power cut loses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Loss {
    /// Everything that was not synced.
    Everything,
    /// Each unsynced block is kept, lost, or torn at sector boundaries.
    Torn,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum BlockState {
    /// The next sync writes it.
    Dirty,
    /// Its sync failed and the kernel marked the page clean: no sync writes it until it changes again.
    SyncFailed,
}

struct Block {
    /// The durable content; shorter than a block, or empty, if the file ended earlier.
    durable: Vec<u8>,
    state: BlockState,
}

/// Opened for each call, because the disks have more files than a process may keep open.
struct Backing(PathBuf);

impl Backing {
    fn open(&self) -> io::Result<File> {
        File::options().read(true).write(true).open(&self.0)
    }
}

pub struct LossyFile {
    backing: Backing,
    size: u64,
    durable_size: u64,
    changed: BTreeMap<u64, Block>,
}

impl LossyFile {
    /// Creates an empty file, backed by a new file at `path` that outlives it.
    pub fn new(path: PathBuf) -> io::Result<Self> {
        File::create(&path)?;
        Ok(Self { backing: Backing(path), size: 0, durable_size: 0, changed: BTreeMap::new() })
    }

    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns fewer than `len` bytes at the end of the file.
    pub fn read(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let existing = usize::try_from(self.size.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; len.min(existing)];
        let got = read_up_to(&self.backing.open()?, &mut bytes, offset)?;
        // Holes read as zeros.
        bytes[got..].fill(0);
        Ok(bytes)
    }

    pub fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        if data.is_empty() {
            return Ok(());
        }
        let end = offset + data.len() as u64;
        self.save_durable(offset, end)?;
        self.backing.open()?.write_all_at(data, offset)?;
        self.size = self.size.max(end);
        Ok(())
    }

    /// Truncates the file, or extends it with zeros.
    pub fn set_size(&mut self, size: u64) -> io::Result<()> {
        self.save_durable(size.min(self.size), self.size.max(self.durable_size))?;
        self.backing.open()?.set_len(size)?;
        self.size = size;
        Ok(())
    }

    /// Saves the durable content of the blocks in `from..to`, which are about to change.
    fn save_durable(&mut self, from: u64, to: u64) -> io::Result<()> {
        if from >= to {
            return Ok(());
        }
        let backing = self.backing.open()?;
        for index in from / BLOCK..to.div_ceil(BLOCK) {
            if let Some(block) = self.changed.get_mut(&index) {
                block.state = BlockState::Dirty;
                continue;
            }
            let start = index * BLOCK;
            // Unchanged since the last sync, so the current content is the durable one.
            let len = self.durable_size.min(self.size).saturating_sub(start).min(BLOCK);
            let mut durable = vec![0; usize::try_from(len).unwrap_or(0)];
            let got = read_up_to(&backing, &mut durable, start)?;
            durable[got..].fill(0);
            self.changed.insert(index, Block { durable, state: BlockState::Dirty });
        }
        Ok(())
    }

    pub fn sync(&mut self) {
        self.changed.retain(|_, block| block.state == BlockState::SyncFailed);
        self.durable_size = self.size;
    }

    /// A failed sync: the changes do not become durable, not even by a later sync.
    pub fn fail_sync(&mut self) {
        for block in self.changed.values_mut() {
            block.state = BlockState::SyncFailed;
        }
    }

    /// The bytes that a power cut could lose.
    pub fn unsynced(&self) -> u64 {
        self.changed.len() as u64 * BLOCK
    }

    /// Reverts the file to what survives a power cut.
    pub fn power_cut(&mut self, loss: Loss, rng: &mut StdRng) -> io::Result<()> {
        let size = match loss {
            Loss::Torn if self.size != self.durable_size && rng.random_bool(0.5) => self.size,
            _ => self.durable_size,
        };
        let mut blocks = Vec::new();
        for (index, block) in &self.changed {
            let now = self.read(index * BLOCK, BLOCK as usize)?;
            let torn = loss == Loss::Torn && block.state == BlockState::Dirty;
            blocks.push((
                index * BLOCK,
                if torn { tear(&block.durable, &now, rng) } else { block.durable.clone() },
            ));
        }
        let backing = self.backing.open()?;
        for (start, mut content) in blocks {
            content.resize(BLOCK as usize, 0);
            backing.write_all_at(&content, start)?;
        }
        backing.set_len(size)?;
        self.size = size;
        self.durable_size = size;
        self.changed.clear();
        Ok(())
    }

    /// Flips a bit of durable data and returns the new byte; `None` if that position is not synced.
    pub fn flip_bit(&mut self, at: u64, bit: u32) -> io::Result<Option<u8>> {
        if self.changed.contains_key(&(at / BLOCK)) || at >= self.durable_size {
            return Ok(None);
        }
        let Some(byte) = self.byte(at)? else { return Ok(None) };
        let flipped = byte ^ (1 << (bit % 8));
        self.backing.open()?.write_all_at(&[flipped], at)?;
        Ok(Some(flipped))
    }

    pub fn byte(&self, at: u64) -> io::Result<Option<u8>> {
        Ok(self.read(at, 1)?.first().copied())
    }
}

/// A block after a power cut: old, new, or a mix of old and new sectors.
fn tear(durable: &[u8], now: &[u8], rng: &mut StdRng) -> Vec<u8> {
    match rng.next_u32() % 4 {
        0 => return durable.to_vec(),
        1 => return now.to_vec(),
        _ => {}
    }
    let mut torn = durable.to_vec();
    torn.resize(durable.len().max(now.len()), 0);
    for start in (0..now.len()).step_by(SECTOR) {
        if rng.random_bool(0.5) {
            let end = now.len().min(start + SECTOR);
            torn[start..end].copy_from_slice(&now[start..end]);
        }
    }
    torn
}

fn read_up_to(file: &File, buffer: &mut [u8], mut offset: u64) -> io::Result<usize> {
    let mut got = 0;
    while got < buffer.len() {
        match file.read_at(&mut buffer[got..], offset)? {
            0 => break,
            some => {
                got += some;
                offset += some as u64;
            }
        }
    }
    Ok(got)
}

#[cfg(test)]
mod tests {
    use std::ops::{Deref, DerefMut};

    use rand::SeedableRng;

    use super::*;

    struct TempFile {
        file: LossyFile,
        _dir: tempfile::TempDir,
    }

    impl Deref for TempFile {
        type Target = LossyFile;

        fn deref(&self) -> &LossyFile {
            &self.file
        }
    }

    impl DerefMut for TempFile {
        fn deref_mut(&mut self) -> &mut LossyFile {
            &mut self.file
        }
    }

    fn file() -> TempFile {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        TempFile {
            file: LossyFile::new(dir.path().join("file")).expect("the file can be created"),
            _dir: dir,
        }
    }

    fn all(file: &LossyFile) -> Vec<u8> {
        file.read(0, usize::MAX).expect("the file can be read")
    }

    fn power_cut(file: &mut LossyFile, loss: Loss, seed: u64) {
        file.power_cut(loss, &mut StdRng::seed_from_u64(seed)).expect("the backing files can be written");
    }

    #[test]
    fn only_synced_data_survives_a_power_cut() {
        let mut file = file();
        file.write(0, b"synced").unwrap();
        file.sync();
        file.write(3, b"lost and longer").unwrap();
        assert_eq!(all(&file), b"synlost and longer");
        power_cut(&mut file, Loss::Everything, 1);
        assert_eq!(all(&file), b"synced");
        file.set_size(2).unwrap();
        power_cut(&mut file, Loss::Everything, 1);
        assert_eq!(all(&file), b"synced", "an unsynced truncation is undone");
        file.set_size(2).unwrap();
        file.write(2, b"new").unwrap();
        file.sync();
        power_cut(&mut file, Loss::Everything, 1);
        assert_eq!(all(&file), b"synew");
    }

    #[test]
    fn a_failed_sync_loses_its_pages_though_the_next_one_succeeds() {
        let mut file = file();
        file.write(0, b"one").unwrap();
        file.sync();
        file.write(0, b"two").unwrap();
        file.fail_sync();
        file.sync();
        assert_eq!(all(&file), b"two", "the page cache still has it");
        power_cut(&mut file, Loss::Everything, 1);
        assert_eq!(all(&file), b"one");
        file.write(0, b"two").unwrap();
        file.fail_sync();
        file.write(0, b"new").unwrap();
        file.sync();
        power_cut(&mut file, Loss::Torn, 1);
        assert_eq!(all(&file), b"new", "a page that is written again is synced again");
    }

    /// The model is two byte vectors: the current content and the durable one.
    #[test]
    fn random_writes_truncations_syncs_and_cuts_agree_with_a_plain_model() {
        for seed in 0..60 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut file = file();
            let mut now = Vec::new();
            let mut durable = Vec::new();
            for _ in 0..80 {
                match rng.next_u32() % 10 {
                    0 => {
                        file.sync();
                        durable.clone_from(&now);
                    }
                    1 => {
                        power_cut(&mut file, Loss::Everything, seed);
                        now.clone_from(&durable);
                    }
                    2 => {
                        let size = rng.random_range(0..20_000);
                        file.set_size(size).unwrap();
                        now.resize(size as usize, 0);
                    }
                    _ => {
                        let at = rng.random_range(0..16_000);
                        let data = vec![rng.random(); rng.random_range(0..6_000)];
                        file.write(at, &data).unwrap();
                        let at = at as usize;
                        let end = at + data.len();
                        if !data.is_empty() {
                            now.resize(now.len().max(end), 0);
                            now[at..end].copy_from_slice(&data);
                        }
                    }
                }
                assert_eq!(all(&file), now, "seed {seed}");
            }
        }
    }

    #[test]
    fn a_torn_write_keeps_each_sector_old_or_new() {
        let mut mixed = 0;
        for seed in 0..50 {
            let mut file = file();
            file.write(0, &[1; 8192]).unwrap();
            file.sync();
            file.write(0, &[2; 8192]).unwrap();
            power_cut(&mut file, Loss::Torn, seed);
            let bytes = all(&file);
            assert!(bytes.chunks(SECTOR).all(|sector| sector.iter().all(|byte| *byte == sector[0])));
            mixed += usize::from(bytes.contains(&1) && bytes.contains(&2));
        }
        assert!(mixed > 10, "only {mixed} of 50 cuts tore anything");
    }
}
