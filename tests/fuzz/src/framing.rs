use bytes::Bytes;
use mezzo_proto::recordio::{Decoder, RecordError, encode};

/// Maximum record length in bytes.
const LIMIT: usize = 4096;

/// Checks that decoding does not depend on chunk boundaries and that the records round-trip.
pub(super) fn recordio(data: &[u8]) {
    let Some((chunk_size, stream)) = data.split_first() else { return };
    let whole = decode([stream]);
    let chunked = decode(stream.chunks(usize::from(*chunk_size) + 1));
    assert_eq!(whole, chunked, "the decoded records depend on how the stream is split into chunks");
    let (records, _) = whole;
    let encoded: Vec<Bytes> = records.iter().map(|record| encode(record)).collect();
    let (decoded, result) = decode(encoded.iter().map(|record| &record[..]));
    assert_eq!((decoded, result), (records, Ok(())));
}

type DecodeResult = (Vec<Bytes>, Result<(), RecordError>);

fn decode<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> DecodeResult {
    let mut decoder = Decoder::new(LIMIT);
    let mut records = Vec::new();
    for piece in pieces {
        decoder.push(piece);
        loop {
            match decoder.next_record() {
                Ok(Some(record)) => {
                    assert!(record.len() <= LIMIT, "a decoded record is longer than the limit");
                    records.push(record);
                }
                Ok(None) => break,
                // Clear the bytes that the error quotes. They depend on how the input was split
                // into chunks, and results for different splits must be equal.
                Err(RecordError::BadLength { .. }) => {
                    return (records, Err(RecordError::BadLength { got: String::new() }));
                }
                Err(error) => return (records, Err(error)),
            }
        }
    }
    (records, decoder.finish())
}
