//! Copies the command's output to the log files.
//!
//! The command writes into pipes, and this process appends the data to the log files. If the command's stdout were the
//! log file itself, every `> /dev/stdout` in a script would reopen that file and truncate it.

use crate::syscall::{self, PollFd};

/// Size of the buffer for copying output from the pipes to the log files. Its pages use no memory until they are
/// written.
const BUFFER_SIZE: usize = 16 * 1024;
/// Maximum number of times that the pipes are read after the command has exited. The limit is needed because other
/// processes may keep writing. 64 reads of 16 KiB empty a pipe of the maximum size, 1 MiB.
const ROUNDS_AFTER_END: usize = 64;

static mut BUFFER: [u8; BUFFER_SIZE] = [0; BUFFER_SIZE];

/// The pipes of stdout and stderr.
pub struct Output {
    /// Read ends of the pipes. An entry is negative once all writers have closed that pipe.
    readers: [i32; 2],
    writers: [i32; 2],
    /// True if a pseudo-terminal replaces the pipes. Both `writers` are then its slave side, `readers[0]` is its master
    /// side, and `readers[1]` is unused.
    is_terminal: bool,
}

impl Output {
    /// Makes the pipes. Returns the errno on failure.
    pub fn open() -> Result<Output, i32> {
        let (stdout, stderr) = (syscall::pipe()?, syscall::pipe()?);
        Ok(Output {
            readers: [stdout.0, stderr.0],
            writers: [stdout.1, stderr.1],
            is_terminal: false,
        })
    }

    /// Creates a pseudo-terminal instead of pipes. All output then goes to the log file of stdout, as with `docker run --tty`.
    pub fn open_terminal() -> Result<Output, i32> {
        let (master, slave) = syscall::pseudo_terminal()?;
        Ok(Output { readers: [master, -1], writers: [slave; 2], is_terminal: true })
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

    /// Copies output to the log files until the signalfd `signals` or the socket `agent` is readable or closed. Returns
    /// true if `agent` is readable or closed. Pass a negative `agent` to wait only for signals.
    pub fn copy_until(&mut self, signals: i32, agent: i32) -> bool {
        loop {
            let [stdout, stderr] = self.readers;
            let mut files = [signals, agent, stdout, stderr].map(PollFd::new);
            syscall::poll(&mut files, true);
            let [signals, agent, stdout, stderr] = files.map(|file| file.is_ready());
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

    fn copy(&mut self, ready: [bool; 2]) {
        for ((reader, file), is_ready) in self.readers.iter_mut().zip([1, 2]).zip(ready) {
            if !is_ready {
                continue;
            }
            let buffer = (&raw mut BUFFER).cast::<u8>();
            // SAFETY: there is one thread, and it has no other reference to the buffer.
            let bytes = unsafe {
                let length = syscall::read(*reader, buffer, BUFFER_SIZE);
                core::slice::from_raw_parts(buffer, length.max(0) as usize)
            };
            if bytes.is_empty() {
                syscall::close(*reader);
                *reader = -1;
            }
            syscall::write(file, bytes);
        }
    }
}
