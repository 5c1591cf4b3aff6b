//! The signal that asks a container to stop.

use super::ContainerError;

/// Names of the Linux signals 1 to 31.
const NAMES: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP \
                     TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";

/// First and last real-time signal, as glibc and Docker number them.
const RTMIN: u8 = 34;
const RTMAX: u8 = 64;

/// Returns the number of a stop signal such as `SIGINT`, `quit`, `15` or `SIGRTMIN+3`.
///
/// # Errors
/// Fails if Linux has no such signal. The error names `field` as the source of `text`.
pub fn parse_stop_signal(field: &str, text: &str) -> Result<u8, ContainerError> {
    let name = text.to_ascii_uppercase();
    let number = text.parse().ok().or_else(|| number_of(name.strip_prefix("SIG").unwrap_or(&name)));
    number.filter(|number| (1..=RTMAX).contains(number)).ok_or_else(|| {
        let rule =
            format!("set stop-signal to a name such as SIGINT, or to a number from 1 to {RTMAX}");
        ContainerError::with_value(field, text, rule)
    })
}

fn number_of(name: &str) -> Option<u8> {
    let (base, offset) = name.split_at(name.find(['+', '-']).unwrap_or(name.len()));
    let base = match base {
        "RTMIN" => RTMIN,
        "RTMAX" => RTMAX,
        _ => {
            return NAMES
                .split(' ')
                .zip(1..)
                .find_map(|(known, number)| (known == name).then_some(number));
        }
    };

    let offset = if offset.is_empty() { 0 } else { offset.parse().ok()? };
    base.checked_add_signed(offset).filter(|number| *number >= RTMIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_signals_of_linux() {
        let parse = |text| parse_stop_signal("signal", text).ok();
        let valid = ["SIGINT", "quit", "15", "SIGWINCH", "SYS", "SIGRTMIN+3", "RTMAX-1", "RTMAX"];
        assert_eq!(valid.map(parse), [2, 3, 15, 28, 31, 37, 63, 64].map(Some));
        let invalid = ["", "SIG", "0", "65", "-9", "INT+1", "RTMIN-1", "RTMAX+1", "RTMIN+"];
        assert_eq!(invalid.map(parse), [None; 9]);
    }
}
