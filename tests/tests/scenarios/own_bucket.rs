//! The first and last steps of `tests/tiers/bucket`, which runs scenarios under a random prefix of a user's bucket.

use tokio::runtime::Runtime;
use vltava_model::store_url::StoreUrl;
use vltava_remote_log::Store;

struct TestPrefix {
    parent: Store,
    folder: String,
    runtime: Runtime,
}

impl TestPrefix {
    /// Refuses an address that the script has not generated, because everything below it will be deleted.
    fn open() -> Self {
        let url = std::env::var("VLTAVA_STORE_URL").expect("tests/tiers/bucket sets it");
        let (parent, folder) = url.rsplit_once('/').expect("the address has a prefix");
        let digits = folder.strip_prefix("vltava-test-").unwrap_or_default();
        assert!(
            digits.len() == 32 && digits.bytes().all(|it| it.is_ascii_hexdigit()),
            "{folder:?} is not a test prefix"
        );
        let parent = StoreUrl::parse(parent, "/".as_ref())
            .unwrap_or_else(|error| panic!("the address {error}: {}", error.advice()));
        Self {
            parent: Store::open(&parent).unwrap_or_else(|error| panic!("{error}")),
            folder: folder.to_owned(),
            runtime: Runtime::new().expect("threads can be started"),
        }
    }

    fn complete<T, E: std::fmt::Display>(&self, request: impl Future<Output = Result<T, E>>) -> T {
        self.runtime.block_on(request).unwrap_or_else(|error| panic!("{error}"))
    }

    fn assert_empty(&self) {
        let count = self.complete(self.parent.list(&self.folder)).len();
        assert!(count == 0, "{} has {count} objects", self.folder);
    }
}

#[test]
#[ignore = "is a step of tests/tiers/bucket"]
fn the_test_prefix_is_unused() {
    TestPrefix::open().assert_empty();
}

#[test]
#[ignore = "is a step of tests/tiers/bucket"]
fn conditional_writes_work() {
    let prefix = TestPrefix::open();
    prefix.complete(prefix.parent.check_conditions(&format!("{}/probe", prefix.folder)));
}

#[test]
#[ignore = "is a step of tests/tiers/bucket"]
fn the_test_prefix_is_deleted() {
    let prefix = TestPrefix::open();
    prefix.complete(prefix.parent.delete_folder(&prefix.folder));
    prefix.assert_empty();
}
