//! Copies the command's output to the log files, or in packets to the agent.
//!
//! The command writes into pipes, and this process appends the data to the log files. If the
//! command's stdout were the log file itself, every `> /dev/stdout` in a script would reopen that
//! file and truncate it.
//!
//! A full disk must not stop the task. Output that cannot be written is therefore dropped, and
//! counted for its readers.

use crate::input::Input;
use crate::options::Options;
use crate::protocol::{
    CHECK_OUTPUT_BYTES_MAX, DROPPED_OFFSET, KIND_STDERR, KIND_STDOUT, OUTPUT_PACKET_SIZE,
};
use crate::syscall::{self, EAGAIN, PollFd};
use crate::times::Times;

/// Maximum number of times that the pipes are read after the command has exited. The limit is
/// needed because other processes may keep writing. 64 reads of 16 KiB empty a pipe of the maximum
/// size, 1 MiB.
const ROUNDS_AFTER_END: usize = 64;

/// The first byte is for the kind of a packet. The pages use no memory until they are written.
static mut BUFFER: [u8; OUTPUT_PACKET_SIZE] = [0; OUTPUT_PACKET_SIZE];

/// The pipes of stdout and stderr.
pub struct Output {
    /// Read ends of the pipes. An entry is negative once all writers have closed that pipe.
    readers: [i32; 2],
    writers: [i32; 2],
    /// True if a pseudo-terminal replaces the pipes. Both `writers` are then its slave side,
    /// `readers[0]` is its master side, and `readers[1]` is unused.
    is_terminal: bool,
    in_packets: bool,
    has_lost_packet: bool,
    /// The mapped exit file, or null for a check.
    exit_file: *mut u64,
    times: Times,
    /// Number of bytes that a check may still store.
    check_bytes_left: usize,
}

impl Output {
    /// Makes the pipes or the pseudo-terminal. With a terminal, all output counts as stdout, as
    /// with `docker run --tty`. Returns the errno on failure.
    ///
    /// # Safety
    /// `exit_file` is null, or a result of `syscall::map_record`.
    pub unsafe fn open(options: Options, exit_file: *mut u64) -> Result<Output, i32> {
        let stdout = if options.terminal { syscall::pseudo_terminal()? } else { syscall::pipe()? };
        let stderr = if options.terminal { (-1, stdout.1) } else { syscall::pipe()? };
        Ok(Output {
            readers: [stdout.0, stderr.0],
            writers: [stdout.1, stderr.1],
            is_terminal: options.terminal,
            in_packets: options.output_packets,
            has_lost_packet: false,
            exit_file,
            times: Times::EMPTY,
            check_bytes_left: CHECK_OUTPUT_BYTES_MAX,
        })
    }

    /// Returns the master side of the terminal, if there is a terminal.
    pub fn terminal(&self) -> Option<i32> {
        self.is_terminal.then_some(self.readers[0])
    }

    /// Redirects stdout and stderr to the pipes. Called in the child that executes the command.
    pub fn redirect(&self) {
        if self.is_terminal {
            syscall::set_controlling_terminal(self.writers[0]);
            syscall::duplicate(self.writers[0], 0);
        }
        syscall::duplicate(self.writers[0], 1);
        syscall::duplicate(self.writers[1], 2);
    }

    /// Closes this process's write ends of the pipes.
    pub fn close_writers(&self) {
        syscall::close(self.writers[0]);
        if !self.is_terminal {
            syscall::close(self.writers[1]);
        }
    }

    /// Copies output and input until the signalfd `signals` is readable or the socket `agent` is
    /// closed. Returns true if `agent` is closed. Pass a negative `agent` to wait only for signals.
    pub fn copy_until(&mut self, input: &mut Input, signals: i32, agent: i32) -> bool {
        loop {
            let [stdout, stderr] = self.readers;
            let [signals, stdout, stderr] = [signals, stdout, stderr].map(PollFd::new);
            let mut files = [input.interest(), signals, PollFd::closed(agent), stdout, stderr];
            syscall::poll(&mut files, true);

            input.advance(&files[0]);
            let [_, signals, agent, stdout, stderr] = files.map(|file| file.is_ready());
            self.copy([stdout, stderr]);
            if signals || agent {
                return agent;
            }
        }
    }

    /// Copies the output that remains in the pipes.
    pub fn copy_rest(&mut self) {
        for _ in 0..ROUNDS_AFTER_END {
            let mut files = self.readers.map(PollFd::new);
            syscall::poll(&mut files, false);
            let ready = files.map(|file| file.is_ready());
            if ready == [false; 2] {
                return;
            }
            self.copy(ready);
        }
    }

    /// Returns the wait status to report. A session whose output did not reach the agent ends as by
    /// a broken pipe.
    pub fn final_status(&self, status: i32) -> i32 {
        if self.has_lost_packet && status == 0 { crate::SIGPIPE } else { status }
    }

    fn copy(&mut self, ready: [bool; 2]) {
        for ((reader, file), is_ready) in self.readers.iter_mut().zip([1, 2]).zip(ready) {
            if !is_ready {
                continue;
            }

            // SAFETY: there is one thread, and it has no other reference to the buffer.
            let buffer = unsafe { &mut *(&raw mut BUFFER) };
            let [kind, data @ ..] = buffer;
            // SAFETY: the pointer and the length are those of `data`.
            match unsafe { syscall::read(*reader, data.as_mut_ptr(), data.len()) } {
                EAGAIN => {}
                length @ 1.. => {
                    *kind = if file == 1 { KIND_STDOUT } else { KIND_STDERR };
                    let start = usize::from(!self.in_packets);
                    let bytes = buffer.get(start..=length as usize).unwrap_or_default();
                    let dropped = if self.in_packets {
                        syscall::write(file, bytes)
                    } else if self.exit_file.is_null() {
                        let stored = bytes.get(..self.check_bytes_left).unwrap_or(bytes);
                        self.check_bytes_left -= stored.len();
                        syscall::write(file, stored)
                    } else {
                        self.times.write(file == 2, bytes)
                    };

                    self.has_lost_packet |= self.in_packets && dropped > 0;
                    if dropped > 0
                        && !self.exit_file.is_null()
                        && syscall::is_record_writable(self.exit_file)
                    {
                        // SAFETY: the mapping includes both counters, and only this process writes
                        // to it.
                        unsafe {
                            let counter =
                                self.exit_file.byte_add(DROPPED_OFFSET).add(file as usize - 1);
                            counter.write_volatile(counter.read_volatile() + dropped as u64);
                        }
                    }
                }
                _ => syscall::close(core::mem::replace(reader, -1)),
            }
        }
    }
}
