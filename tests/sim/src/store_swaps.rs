//! Makes the remote store appear empty or rolled back for a while. Brokers must notice, lose nothing, and resume without
//! an operator when the real store is back.

use std::sync::Arc;

use rand::RngExt;
use vltava_remote_log::faulty_store::{InMemory, StoreSwitch, StoreView};

use crate::clock::{self, Millis};
use crate::random::{self, Random};

/// A store is trusted at its first use, so swaps begin only after segments have been uploaded to the real one.
const FIRST_UPLOADED_BYTES: u64 = 10_000;

pub struct StoreSwaps {
    pub objects: Arc<InMemory>,
    pub switch: StoreSwitch,
    random: Random,
    next_at: Millis,
    /// The state to which the next swap may roll back; `None` during a swap.
    snapshot: Option<Arc<InMemory>>,
    pub count: u32,
}

impl StoreSwaps {
    pub fn new(seed: u64) -> Self {
        Self {
            objects: Arc::default(),
            switch: StoreSwitch::default(),
            random: random::stream(seed, "store swaps"),
            next_at: 0,
            snapshot: None,
            count: 0,
        }
    }

    pub fn tick(&mut self, uploaded_bytes: u64) {
        if clock::now() < self.next_at || uploaded_bytes < FIRST_UPLOADED_BYTES {
            return;
        }
        let Some(snapshot) = self.snapshot.take() else {
            self.switch.set(StoreView::Current);
            self.snapshot = Some(Arc::new(self.objects.fork()));
            self.next_at = clock::now() + self.random.random_range(2_000..40_000);
            return;
        };
        self.switch.set(if self.random.random() {
            StoreView::RolledBack(snapshot)
        } else {
            StoreView::Unmounted(Arc::default())
        });
        self.next_at = clock::now() + self.random.random_range(500..10_000);
        self.count += 1;
    }
}
