use std::fs::File;
use std::os::fd::OwnedFd;

/// Checks that the launcher accepts or rejects any packet without panicking.
pub(super) fn packets(data: &[u8]) {
    let Some((files, packet)) = data.split_first() else { return };
    let files = (0..usize::from(files % 8)).map(|_| dev_null());
    mezzo_agent_launcher::inspect_packet(packet, files.collect());
}

fn dev_null() -> OwnedFd {
    let file = File::options().read(true).write(true).open("/dev/null");
    file.expect("/dev/null should open").into()
}
