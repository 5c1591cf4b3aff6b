//! A reader for archive files that fails once the launch is cancelled.
//!
//! Checking for cancellation only when the decoder produces output is not enough: a decoder can
//! read a whole file without producing any output, for example if the file consists of empty gzip
//! members.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Take};
use std::ops::Range;

use tokio_util::sync::CancellationToken;

/// The file of an archive. Reads and seeks fail once the launch is cancelled.
pub(crate) struct Input {
    file: Take<File>,
    /// The part of the file that contains the archive.
    range: Range<u64>,
    cancel: CancellationToken,
}

impl Input {
    pub(crate) fn new(file: File, cancel: &CancellationToken) -> Input {
        Input { file: file.take(u64::MAX), range: 0..u64::MAX, cancel: cancel.clone() }
    }

    /// Returns a second handle to the file, and moves the position of both handles to the start.
    pub(crate) fn reopen(&self) -> io::Result<Input> {
        self.part(self.range.clone())
    }

    /// Like [`Self::reopen`], for an archive at `range` within the file. Seeks still refer to the
    /// whole file, so only a tar archive can be read in this way.
    pub(crate) fn part(&self, range: Range<u64>) -> io::Result<Input> {
        let mut file = self.file.get_ref().try_clone()?;
        file.seek(SeekFrom::Start(range.start))?;
        Ok(Input { file: file.take(range.end - range.start), range, cancel: self.cancel.clone() })
    }

    fn check_cancelled(&self) -> io::Result<()> {
        if self.cancel.is_cancelled() {
            return Err(io::Error::other("the launch was cancelled"));
        }
        Ok(())
    }
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.check_cancelled()?;
        self.file.read(buffer)
    }
}

impl Seek for Input {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.check_cancelled()?;
        self.file.get_mut().seek(position)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::path::Path;

    use mezzo_agent_container::Tenant;

    use super::*;
    use crate::archive::{self, Kind};
    use crate::decoder::{self, LargeArchives};
    use crate::error::FetchFault;
    use crate::page_cache::Evictor;
    use crate::tree::Tree;
    use crate::{Context, Limits};

    fn file_with(content: &[u8]) -> File {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(content).unwrap();
        file.rewind().unwrap();
        file
    }

    fn context<'a>(
        cancel: &'a CancellationToken,
        large_archives: &'a LargeArchives,
    ) -> Context<'a> {
        static TENANT: Tenant = Tenant { principal: String::new(), role: String::new() };
        Context { limits: Limits::default(), hidden: &[], cancel, tenant: &TENANT, large_archives }
    }

    #[test]
    fn cancellation_stops_opening_a_zip_archive() {
        let cancel = CancellationToken::new();
        let large_archives = LargeArchives::default();
        cancel.cancel();
        let context = context(&cancel, &large_archives);

        let sandbox = tempfile::tempdir().unwrap();
        let tree = Tree::open(sandbox.path(), None).unwrap();
        let mut file = file_with(&b"PK\x01\x02".repeat(1000));
        let name = Path::new("a.zip");
        let input = file.try_clone().unwrap();
        let mut evictor = Evictor::new(&cancel);

        let result = archive::unpack(Kind::Zip, input, name, &tree, &mut evictor, &context);
        assert!(matches!(result, Err(FetchFault::Cancelled)), "{result:?}");
        assert_eq!(file.stream_position().unwrap(), 0, "the file was searched");
    }

    #[test]
    fn cancellation_stops_a_decoder_that_produces_no_output() {
        let cancel = CancellationToken::new();
        let large_archives = LargeArchives::default();
        let encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        let empty_members = encoder.finish().unwrap().repeat(10_000);
        let input = Input::new(file_with(&empty_members), &cancel);
        let mut content = decoder::open(input, &context(&cancel, &large_archives)).unwrap();
        cancel.cancel();
        let error = content.read_to_end(&mut Vec::new()).unwrap_err();
        assert!(error.to_string().contains("cancelled"), "{error}");
    }
}
