//! The advice in the error of a daemon that cannot listen.

use std::io::{self, ErrorKind};

/// Returns the cause and the remedy for a failed `bind`. `port_flag` sets the port.
pub fn listen_advice(error: &io::Error, port_flag: &str) -> String {
    match error.kind() {
        ErrorKind::AddrNotAvailable => "this machine does not have that address; if its address \
            has changed, run `mezzo cluster readdress`, or correct --ip if you have set that flag"
            .to_owned(),
        ErrorKind::AddrInUse => format!(
            "another program uses the port; find it with `ss -ltnp`, or choose another {port_flag}"
        ),
        _ => format!("check --ip and {port_flag}"),
    }
}
