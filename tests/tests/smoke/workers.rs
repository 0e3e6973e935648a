//! The main path of the `workers` scenarios.

use std::collections::BTreeSet;
use std::fs;

use vltava_tests::fixtures::share_groups::{JOBS, WORKERS, configure, single, wait_position};
use vltava_tests::fixtures::workers::{Pool, dead_letters, lines};

#[test]
fn the_end_of_a_program_decides_what_becomes_of_its_record() {
    let mut cluster = single("");
    // The lock is shorter than the timeout, so a slow program needs extensions.
    configure(
        &cluster,
        WORKERS,
        &[
            "share.delivery.count.limit=2",
            "share.record.lock.duration.ms=3000",
            "share.release.backoff.mode=off",
        ],
    );
    let input = b"k:good\nk:bad\nk:flaky\nk:failing\nk:hanging\nk:killed\nk:loud\nk:slow\n";
    cluster.cli_with(&["produce", JOBS, "--key-separator", ":", "--header", "trace-id=$(id) 7"], input).ok();
    let script = r#"job=$(cat); case $job in
        good) echo "$VLTAVA_RECORD_KEY $VLTAVA_RECORD_OFFSET $VLTAVA_RECORD_HEADER_TRACE_ID" > told ;;
        bad) printf 'reading\nno image\n\n' >&2; exit 65 ;;
        flaky) [ $VLTAVA_RECORD_ATTEMPT = 2 ] || exit 1 ;;
        failing) echo 'disk full' >&2; exit 3 ;;
        hanging) trap 'echo >> terminated; wait; exit 0' TERM; sleep 1000 & echo $! >> children; wait ;;
        killed) kill -9 $$ ;;
        loud) head -c 2000000 /dev/zero | tr '\0' x | tee /dev/fd/3 3>&1 >&2 ;;
        slow) sleep 3.5 ;;
        esac; echo $job $VLTAVA_RECORD_ATTEMPT >> done"#;
    let pool = Pool::start(&cluster, &["--parallel", "8", "--timeout", "6s"], script);
    wait_position(&cluster, WORKERS, (8, 0));
    pool.interrupt();
    let (code, said) = pool.end(&cluster);
    assert!(code == Some(0) && said.contains("4 done, 1 rejected, 7 failed"), "{code:?}: {said}");

    let done: BTreeSet<String> = lines(&cluster, "done", 4).into_iter().collect();
    assert_eq!(done, ["flaky 2", "good 1", "loud 1", "slow 1"].map(str::to_owned).into());
    assert_eq!(lines(&cluster, "told", 1), ["k 0 $(id) 7"]);
    let expected = [
        ("bad", "no image"),
        ("failing", "disk full (exit code 3)"),
        ("hanging", "killed after --timeout"),
        ("killed", "signal 9"),
    ];
    let letters = dead_letters(&cluster);
    let matches = letters
        .iter()
        .zip(expected)
        .filter(|(found, (value, reason))| found.0 == *value && found.1.contains(reason));
    assert_eq!((matches.count(), letters.len()), (4, 4), "{letters:?}");
    lines(&cluster, "terminated", 2);
    for child in lines(&cluster, "children", 2) {
        let state = fs::read_to_string(format!("/proc/{child}/stat")).unwrap_or_default();
        assert!(!state.contains("(sleep) S"), "a child of the program that hung is left: {state}");
    }
    cluster.assert_healthy();
}
