//! Finds out whether a system call filter (seccomp) permits `mincore`.
//!
//! systemd's `SystemCallFilter=@system-service` lacks that call, and kills a process that makes it. A filter cannot be
//! queried, so a child process takes the risk.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitStatus};
use std::sync::LazyLock;

#[derive(Debug, thiserror::Error)]
enum TrialError {
    #[error(
        "a trial call of mincore ended with {0}: add mincore to the system call filter, such as systemd's \
         SystemCallFilter"
    )]
    Refused(ExitStatus),
    #[error("no process could be started to try mincore ({0}): check the limits on processes and memory")]
    NotStarted(#[from] io::Error),
}

pub(super) fn permits_mincore() -> bool {
    static IS_PERMITTED: LazyLock<bool> = LazyLock::new(|| {
        let warn = |error: &TrialError| {
            tracing::warn!(%error, "background reads stay in the page cache until you fix this and restart the node");
        };
        try_mincore().inspect_err(warn).is_ok()
    });
    *IS_PERMITTED
}

fn try_mincore() -> Result<(), TrialError> {
    // SAFETY: this option takes no arguments.
    if unsafe { libc::prctl(libc::PR_GET_SECCOMP) } == 0 {
        return Ok(());
    }
    // The child exits before it would execute this path.
    let mut child = Command::new("/");
    // SAFETY: the child only makes system calls, as is required after a fork. An empty range touches no memory.
    unsafe {
        child.pre_exec(|| {
            // SIGSYS would otherwise leave a core dump.
            libc::prctl(libc::PR_SET_DUMPABLE, 0_usize);
            libc::_exit(libc::mincore(std::ptr::null_mut(), 0, &mut 0))
        });
    }
    let status = child.status()?;
    if status.success() { Ok(()) } else { Err(TrialError::Refused(status)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs the trial on a new thread, whose filter answers `call` with `action`.
    fn try_with_filter(call: libc::c_long, action: u32) -> Result<(), TrialError> {
        let instruction = |code: u32, jf, k| libc::sock_filter { code: code as u16, jt: 0, jf, k };
        let mut filter = [
            instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
            instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 1, call as u32),
            instruction(libc::BPF_RET, 0, action),
            instruction(libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW),
        ];
        let thread = std::thread::spawn(move || {
            let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
            // SAFETY: the kernel copies the program, and both settings apply only to this thread and its children.
            unsafe {
                assert_eq!(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_usize, 0_usize, 0_usize, 0_usize), 0);
                assert_eq!(
                    libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER as usize, &program),
                    0
                );
            }
            try_mincore()
        });
        thread.join().unwrap()
    }

    #[test]
    fn a_filter_kills_only_the_trial() {
        try_with_filter(libc::SYS_reboot, libc::SECCOMP_RET_KILL_PROCESS).unwrap();
        let refusal = try_with_filter(libc::SYS_mincore, libc::SECCOMP_RET_KILL_PROCESS).unwrap_err();
        assert!(refusal.to_string().contains("SIGSYS"), "{refusal}");
    }

    #[test]
    fn a_failed_fork_is_not_blamed_on_the_filter() {
        let failure = try_with_filter(libc::SYS_clone, libc::SECCOMP_RET_ERRNO | libc::EAGAIN as u32);
        assert!(matches!(failure, Err(TrialError::NotStarted(_))), "{failure:?}");
    }
}
