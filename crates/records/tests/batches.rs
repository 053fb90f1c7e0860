//! Batches of real clients, and damaged and hostile ones.

#![allow(clippy::unwrap_used)] // Helpers of tests count as tests.

use afdg_records::{
    Batch, BatchBuilder, BatchError, Batches, HEADER_BYTES, HEADERS_MAX, Header, Producer, Record,
    UNCOMPRESSED_BYTES_MAX,
};
use afdg_types::{
    topic_options::{Cleanup, TopicOptions},
    topics::{BATCH_BYTES_MAX, RECORD_BYTES_MAX},
};
use lz4_flex::frame::{BlockMode, BlockSize, FrameInfo};
use std::io::Write;

/// Returns [`records`] as two clients have encoded them, with each compression.
fn samples() -> Vec<(&'static str, Vec<u8>)> {
    let decode = |hex: &str| {
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
    };
    let lines = include_str!("batches.txt").lines().map(|line| line.split_once(' ').unwrap());
    lines.map(|(name, hex)| (name, decode(hex))).collect()
}

fn records() -> Vec<Record> {
    let headers =
        vec![Header { name: "h".into(), value: Some("1".into()) }, Header { name: "n".into(), value: None }];
    vec![
        Record {
            offset: 0,
            time_ms: 1_700_000_000_000,
            key: Some("k".into()),
            value: Some("value ".repeat(40).into()),
            headers,
        },
        Record { offset: 1, time_ms: 1_700_000_000_300, value: Some("".into()), ..Record::default() },
        Record { offset: 2, time_ms: 1_699_999_999_999, key: Some("".into()), ..Record::default() },
    ]
}

fn build(records: &[Record], producer: Option<Producer>) -> Vec<u8> {
    let mut builder = BatchBuilder::default();
    records.iter().for_each(|record| builder.push(record));
    builder.finish(producer).unwrap().bytes().to_vec()
}

/// Validates a batch after correcting its length and checksum, as an attacker would.
fn validate_sealed(mut bytes: Vec<u8>) -> Result<Batch, BatchError> {
    let (length, checksum) = (bytes.len() as u32 - 12, crc32c::crc32c(&bytes[21..]));
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[17..21].copy_from_slice(&checksum.to_be_bytes());
    Batch::validate(bytes.into())
}

#[test]
fn the_batches_of_real_clients_are_read_and_kept_unchanged() {
    assert_eq!(samples().len(), 10);
    for (name, bytes) in samples() {
        let batch = Batch::validate(bytes.clone().into()).unwrap();
        assert_eq!(
            (batch.bytes().to_vec(), batch.is_compressed()),
            (bytes, !name.ends_with("none")),
            "{name}"
        );
        assert_eq!(batch.records().unwrap().collect::<Result<Vec<_>, _>>(), Ok(records()), "{name}");

        let stored = Batches([batch.placed_at(10), batch.placed_at(13)].concat().concat().into());
        let stored = stored.map(Result::unwrap).inspect(|batch| batch.verify_checksum().unwrap());
        assert!(
            stored.flat_map(|batch| batch.records().unwrap()).map(|record| record.unwrap().offset).eq(10..16),
            "{name}"
        );
    }
}

#[test]
fn stored_bytes_never_change() {
    for (sample, producer) in [(0, Some(Producer { id: 7, epoch: 1, sequence: 5 })), (5, None)] {
        let batch = Batch::new(samples().remove(sample).1.into()).unwrap();
        assert_eq!((build(&records(), producer), producer), (batch.placed_at(0).concat(), batch.producer()));
    }
}

#[test]
fn every_cut_and_every_changed_bit_is_noticed() {
    for (name, bytes) in samples() {
        for at in 0..bytes.len() {
            assert_eq!(Batch::validate(bytes[..at].to_vec().into()), Err(BatchError::Incomplete));
            for bit in 0..8 {
                let mut changed = bytes.clone();
                changed[at] ^= 1 << bit;
                // The partition replaces the base offset and the leader's epoch.
                assert_eq!(
                    Batch::validate(changed.clone().into()).is_ok(),
                    matches!(at, 0..8 | 12..16),
                    "{name} {at}"
                );
                if let Ok(batch) = validate_sealed(changed) {
                    assert_eq!(batch.records().unwrap().flatten().count(), 3, "{name} {at}");
                }
            }
        }
    }
}

/// A lenient decoder would store batches on which the consumers' decoders fail.
#[test]
fn compressed_records_must_end_exactly_with_their_batch() {
    for (name, bytes) in samples() {
        for length in HEADER_BYTES..bytes.len() {
            assert!(
                validate_sealed(bytes[..length].to_vec()).is_err(),
                "{name} without {} bytes",
                bytes.len() - length
            );
        }
        for extra in 1..12 {
            assert!(
                validate_sealed([bytes.clone(), vec![7; extra]].concat()).is_err(),
                "{name} with {extra} more bytes"
            );
        }
    }
}

#[test]
fn a_header_that_lies_is_refused_or_corrected() {
    let with = |fields: &[(usize, &[u8])]| {
        let mut bytes = build(&records(), None);
        fields.iter().for_each(|(at, field)| bytes[*at..][..field.len()].copy_from_slice(field));
        validate_sealed(bytes)
    };
    for count in [0, 2, 4, i32::MAX, i32::MIN] {
        assert!(
            with(&[(23, &count.wrapping_sub(1).to_be_bytes()), (57, &count.to_be_bytes())]).is_err(),
            "{count}"
        );
    }
    assert_eq!(with(&[(16, &[1])]), Err(BatchError::Version(1)));
    assert_eq!(with(&[(22, &[5])]), Err(BatchError::Compression(5)));
    assert_eq!(with(&[(22, &[0x10])]), Err(BatchError::Transactional));
    assert_eq!(with(&[(35, &[0xff; 8])]), with(&[]), "the latest time is corrected");
}

#[test]
fn the_largest_record_fits_into_a_batch() {
    let is_valid = |bytes, headers| {
        let headers = vec![Header { name: "".into(), value: None }; headers];
        Batch::validate(
            build(&[Record { value: Some(vec![0; bytes].into()), headers, ..Record::default() }], None)
                .into(),
        )
        .is_ok()
    };
    assert!(
        is_valid(RECORD_BYTES_MAX, HEADERS_MAX)
            && !is_valid(RECORD_BYTES_MAX + 1, 0)
            && !is_valid(0, HEADERS_MAX + 1)
    );
}

#[test]
fn decompression_bombs_are_refused() {
    let validate = |codec, body: &[u8]| {
        let mut bytes = [&build(&records(), None)[..HEADER_BYTES], body].concat();
        assert!(bytes.len() <= BATCH_BYTES_MAX);
        bytes[22] = codec;
        validate_sealed(bytes)
    };
    let zeros = vec![0; 1 << 20];
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    let [first, further] = [(); 2].map(|()| {
        gzip.write_all(&zeros).and_then(|()| gzip.flush()).unwrap();
        std::mem::take(gzip.get_mut())
    });
    let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
    (0..33).for_each(|_| lz4.write_all(&zeros).unwrap());
    let zstd = zstd::encode_all(&zeros[..], 1).unwrap();
    for (codec, body) in
        [(1, [first, further.repeat(500)].concat()), (3, lz4.finish().unwrap()), (4, zstd.repeat(10_000))]
    {
        let too_large =
            BatchError::TooLarge { what: "the decompressed batch", bytes_max: UNCOMPRESSED_BYTES_MAX };
        assert_eq!(validate(codec, &body), Err(too_large), "{codec}");
    }
    // Snappy can't compress that much, but its header can claim 4 GiB.
    assert!(matches!(validate(2, b"\xff\xff\xff\xff\x0f"), Err(BatchError::Malformed(_))));
}

/// Returns a batch of one record with this value, whose body `compress` has encoded as LZ4.
fn compressed(value: &[u8], compress: impl Fn(&[u8]) -> Vec<u8>) -> Result<Batch, BatchError> {
    let plain = build(&[Record { value: Some(value.to_vec().into()), ..Record::default() }], None);
    let mut bytes = [&plain[..HEADER_BYTES], &compress(&plain[HEADER_BYTES..])].concat();
    bytes[22] = 3;
    let length = bytes.len() as u32 - 12;
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    let stored = Batch::new(bytes.clone().into()).unwrap().records().unwrap().next().unwrap().unwrap();
    assert_eq!(stored.value.unwrap(), value, "a batch that is stored already stays readable");
    validate_sealed(bytes)
}

fn lz4_frame(frame: FrameInfo, body: &[u8]) -> Vec<u8> {
    let mut lz4 = lz4_flex::frame::FrameEncoder::with_frame_info(frame, Vec::new());
    lz4.write_all(body).unwrap();
    lz4.finish().unwrap()
}

#[test]
fn lz4_frames_with_independent_blocks_are_accepted() {
    let value: Vec<u8> = (0..200_000_u32).map(|at| (at % 251 * (at / 70_000)) as u8).collect();
    for options in 0..16 {
        let batch = compressed(&value, |body| {
            let frame = FrameInfo::new()
                .block_size(if options & 1 == 0 { BlockSize::Max64KB } else { BlockSize::Max4MB })
                .block_checksums(options & 2 != 0)
                .content_checksum(options & 4 != 0)
                .content_size((options & 8 != 0).then_some(body.len() as u64));
            lz4_frame(frame, body)
        });
        assert!(batch.is_ok(), "{options}: {batch:?}");
    }
}

#[test]
fn lz4_frames_that_the_java_consumer_fails_on_are_refused() {
    let refusal =
        |compress: &dyn Fn(&[u8]) -> Vec<u8>| compressed(b"abcdabcd", compress).unwrap_err().to_string();
    let with_length = |block: &[u8]| [&(block.len() as u32).to_le_bytes(), block].concat();

    let linked = refusal(&|body| lz4_frame(FrameInfo::new().block_mode(BlockMode::Linked), body));
    assert!(linked.contains("linked blocks"), "{linked}");

    let legacy = refusal(&|body| {
        [b"\x02\x21\x4c\x18", &with_length(&lz4_flex::block::compress(body))[..], &[0; 4]].concat()
    });
    assert!(legacy.contains("legacy"), "{legacy}");

    let late_match = refusal(&|body| {
        // The second `abcd` is a match, and only the number of headers follows it.
        let literals = &body[..body.len() - 5];
        let block = [&[(literals.len() as u8) << 4], literals, &[4, 0, 0x10, 0]].concat();
        // A frame header for independent blocks of 64 KiB, without a content size.
        let header = b"\x04\x22\x4d\x18\x60\x40\x82";
        [header, &with_length(&block)[..], &[0; 4]].concat()
    });
    assert!(late_match.contains("too close to its end"), "{late_match}");
}

#[test]
fn a_topic_admits_batches_by_their_size_and_keys() {
    let compacted = TopicOptions { cleanup: Cleanup::Compact, ..TopicOptions::default() };
    for (name, bytes) in samples() {
        let batch = Batch::validate(bytes.clone().into()).unwrap();
        let admit = |options| batch.clone().admit(&options, 5);
        let limited =
            |bytes_max: usize| TopicOptions { batch_bytes_max: bytes_max as u32, ..TopicOptions::default() };
        assert_eq!(admit(limited(bytes.len())).as_ref(), Ok(&batch), "{name}");
        assert!(matches!(admit(limited(bytes.len() - 1)), Err(BatchError::TooLarge { .. })), "{name}");
        assert_eq!(admit(compacted), Err(BatchError::NoKey), "{name}");
        let decompressed = batch.records().unwrap();
        let keys: Vec<_> = decompressed.keys().map(|record| record.unwrap().key).collect();
        assert_eq!(keys, [Some(&b"k"[..]), None, Some(&b""[..])], "{name}");
    }
    let keyed: Vec<_> = records().into_iter().filter(|record| record.key.is_some()).collect();
    let batch = Batch::validate(build(&keyed, None).into()).unwrap();
    assert_eq!(batch.clone().admit(&compacted, 5), Ok(batch), "an empty key is a key");
}

#[test]
fn the_time_of_the_append_replaces_the_times_of_all_records() {
    let options = TopicOptions { append_times: true, ..TopicOptions::default() };
    let expected: Vec<_> = records().into_iter().map(|record| Record { time_ms: 5, ..record }).collect();
    for (name, bytes) in samples() {
        let sent = Batch::validate(bytes.into()).unwrap();
        let stamped = sent.clone().admit(&options, 5).unwrap();
        assert_eq!((sent.append_time_ms(), stamped.append_time_ms()), (None, Some(5)), "{name}");
        assert_eq!(
            (stamped.verify_checksum(), stamped.bytes()[22] ^ sent.bytes()[22]),
            (Ok(()), 0x08),
            "{name}"
        );
        assert_eq!(stamped.records().unwrap().flatten().collect::<Vec<_>>(), expected, "{name}");
    }
}
