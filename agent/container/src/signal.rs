//! Names of signals in status messages.

use std::borrow::Cow;

/// Returns the name of a signal as `strsignal(3)` does. Mesos' messages use these names.
pub fn signal_name(signal: i32) -> Cow<'static, str> {
    let name = match signal {
        1 => "Hangup",
        2 => "Interrupt",
        3 => "Quit",
        4 => "Illegal instruction",
        5 => "Trace/breakpoint trap",
        6 => "Aborted",
        7 => "Bus error",
        8 => "Floating point exception",
        9 => "Killed",
        10 => "User defined signal 1",
        11 => "Segmentation fault",
        12 => "User defined signal 2",
        13 => "Broken pipe",
        14 => "Alarm clock",
        15 => "Terminated",
        16 => "Stack fault",
        17 => "Child exited",
        18 => "Continued",
        19 => "Stopped (signal)",
        20 => "Stopped",
        21 => "Stopped (tty input)",
        22 => "Stopped (tty output)",
        23 => "Urgent I/O condition",
        24 => "CPU time limit exceeded",
        25 => "File size limit exceeded",
        26 => "Virtual timer expired",
        27 => "Profiling timer expired",
        28 => "Window changed",
        29 => "I/O possible",
        30 => "Power failure",
        31 => "Bad system call",
        34..=64 => return Cow::Owned(format!("Real-time signal {}", signal - 34)),
        _ => return Cow::Owned(format!("Unknown signal {signal}")),
    };
    Cow::Borrowed(name)
}

#[cfg(test)]
mod tests {
    #[test]
    fn signals_have_the_names_of_the_c_library() {
        let names: Vec<_> = [1, 15, 31, 34, 36, 65].map(crate::signal_name).into();
        assert_eq!(
            names,
            [
                "Hangup",
                "Terminated",
                "Bad system call",
                "Real-time signal 0",
                "Real-time signal 2",
                "Unknown signal 65"
            ]
        );
    }
}
