//! Replaces `eprint!` and `eprintln!` in all commands, because the standard macros panic on a closed pipe.

macro_rules! eprint {
    ($($argument:tt)*) => {{
        // There is nowhere left to report a failure.
        let _ = std::io::Write::write_fmt(&mut std::io::stderr(), format_args!($($argument)*));
    }};
}

macro_rules! eprintln {
    ($($argument:tt)*) => {
        eprint!("{}\n", format_args!($($argument)*))
    };
}
