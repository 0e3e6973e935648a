//! Files of one replica are lost or truncated while its broker is down.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use vltava_history::replicas;

use super::{DataLoss, Fallible, Fault, Injection, Testbed};
use crate::cluster::Role;

/// Holds the log start once that has moved.
const LOG_STATE: &str = "log-state";
/// Covers the broker's restart and a pass of its scrubber.
const DETECTION_TIME: Duration = Duration::from_secs(15);

#[derive(Clone, Copy)]
pub enum FileDamage {
    /// All files of one segment.
    LostSegment,
    LostFile,
    TruncatedFile,
}

#[derive(Clone, Debug)]
pub struct DamagedReplica {
    dir: PathBuf,
    damaged_at: Instant,
}

impl DamagedReplica {
    /// Looks at the files, because a broker that overlooks the damage rejoins the ISR all the same.
    pub fn is_repaired(&self) -> bool {
        let is_complete = || {
            replicas::contiguous_start(&self.dir)
                .is_ok_and(|start| start.get() == 0 || self.dir.join(LOG_STATE).exists())
        };
        self.damaged_at.elapsed() > DETECTION_TIME && (!self.dir.exists() || is_complete())
    }
}

pub struct FileFault {
    damage: FileDamage,
    node: Option<u32>,
}

impl FileFault {
    pub fn new(damage: FileDamage) -> Self {
        Self { damage, node: None }
    }
}

impl Fault for FileFault {
    fn inject(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<Option<Injection>> {
        if testbed.has_data_loss(Role::Broker) {
            return Ok(None);
        }
        let Ok(partitions) = testbed.view.partitions() else { return Ok(None) };
        let Some(node) = testbed.claim(Some(Role::Broker), "file damage", rng) else { return Ok(None) };
        self.node = Some(node);
        testbed.cluster.kill(node)?;
        let log_dir = testbed.cluster.node(node).disk.path().join("log");
        let dirs =
            partitions.iter().map(|partition| log_dir.join(format!("{}-{}", partition.id, partition.index)));
        let mut segments = Vec::new();
        for dir in dirs.filter(|dir| dir.exists()) {
            let logs: Vec<_> =
                files(&dir)?.into_iter().filter(|file| file.extension() == Some("log".as_ref())).collect();
            // A loss at either end leaves no gap between two segments, so it is the hardest to notice.
            segments.extend([logs.first(), logs.last(), logs.choose(rng)].into_iter().flatten().cloned());
        }
        let Some(segment) = segments.choose(rng) else {
            return Ok(Some(Injection::new(vec![node], "no files")));
        };
        let dir = segment.with_file_name("");
        let detail = damage(self.damage, &dir, segment, rng)?;
        // Otherwise a power cut could bring the files back.
        File::open(&dir)?.sync_all()?;
        testbed.data_losses.push(DataLoss::Files(DamagedReplica { dir, damaged_at: Instant::now() }));
        Ok(Some(Injection::new(vec![node], detail)))
    }

    fn heal(&mut self, testbed: &mut Testbed, _: &mut StdRng) -> Fallible<()> {
        if let Some(node) = self.node.take() {
            testbed.cluster.start(node)?;
            testbed.release(node);
        }
        Ok(())
    }
}

/// The files of a replica that may be damaged, sorted by name.
fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.metadata()?.len() > 0 {
            files.push(entry.path());
        }
    }
    files.sort();
    Ok(files)
}

/// Damages the segment, or a file that belongs to the whole replica. Returns a description.
fn damage(damage: FileDamage, dir: &Path, segment: &Path, rng: &mut StdRng) -> io::Result<String> {
    let mut files = files(dir)?;
    files.retain(|file| file.file_stem() == segment.file_stem() || file.extension().is_none());
    let path = files.choose(rng).filter(|_| rng.random_bool(0.7)).map_or(segment, PathBuf::as_path);
    match damage {
        FileDamage::LostSegment => {
            files.iter().filter(|file| file.extension().is_some()).try_for_each(fs::remove_file)?;
            Ok(segment.with_extension("*").display().to_string())
        }
        FileDamage::LostFile => fs::remove_file(path).map(|()| path.display().to_string()),
        FileDamage::TruncatedFile => {
            let file = File::options().write(true).open(path)?;
            let before = file.metadata()?.len();
            let after = if rng.random_bool(0.3) { 0 } else { rng.random_range(0..before) };
            file.set_len(after)?;
            file.sync_all()?;
            Ok(format!("{} from {before} to {after} bytes", path.display()))
        }
    }
}
