//! Cuts a stream of bytes into frames.

use zeroize::{Zeroize, Zeroizing};

use super::{FRAME_BYTES_MAX, Malformed};

const LENGTH_LEN: usize = size_of::<u32>();

/// A buffer of a fixed size. It wipes each frame after use, because frames have PINs and answers.
pub(crate) struct Inbox {
    buffer: Zeroizing<Vec<u8>>,
    filled: usize,
}

impl Inbox {
    pub(crate) fn new() -> Self {
        Self { buffer: Zeroizing::new(vec![0; LENGTH_LEN + FRAME_BYTES_MAX]), filled: 0 }
    }

    /// The room for the next read. Never empty.
    pub(crate) fn room(&mut self) -> &mut [u8] {
        &mut self.buffer[self.filled..]
    }

    /// Accepts `len` bytes that were read into [`Self::room`], and passes on each complete frame.
    pub(crate) fn receive(
        &mut self,
        len: usize,
        mut on_frame: impl FnMut(&[u8]) -> Result<(), Malformed>,
    ) -> Result<(), Malformed> {
        let end = self.filled + len;
        let mut start = 0;
        while let Some((length, rest)) = self.buffer[start..end].split_first_chunk() {
            let length = u32::from_be_bytes(*length) as usize;
            if length > FRAME_BYTES_MAX {
                return Err(Malformed);
            }
            let Some(frame) = rest.get(..length) else { break };
            on_frame(frame)?;
            start += LENGTH_LEN + length;
        }
        self.buffer.copy_within(start..end, 0);
        self.filled = end - start;
        self.buffer[self.filled..end].zeroize();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzzing::{parse_frame, valid_frames};

    #[test]
    fn frames_survive_any_cut_and_leave_no_copy() {
        let frames = valid_frames();
        let stream = frames.concat();
        for step in [1, 3, 100, stream.len()] {
            let mut inbox = Inbox::new();
            let mut received = Vec::new();
            for piece in stream.chunks(step) {
                inbox.room()[..piece.len()].copy_from_slice(piece);
                let keep = |frame: &[u8]| {
                    received.push(frame.to_vec());
                    Ok(())
                };
                inbox.receive(piece.len(), keep).unwrap();
            }
            assert!(received.iter().eq(frames.iter().map(|frame| &frame[LENGTH_LEN..])));
            assert!(inbox.buffer.iter().all(|byte| *byte == 0));
        }
    }

    #[test]
    fn only_whole_frames_of_a_bounded_length_are_accepted() {
        for frame in valid_frames() {
            assert!(parse_frame(&frame));
            assert!((0..frame.len()).all(|len| !parse_frame(&frame[..len])));
        }
        let mut inbox = Inbox::new();
        inbox.room()[..4].copy_from_slice(&(FRAME_BYTES_MAX as u32 + 1).to_be_bytes());
        assert_eq!(inbox.receive(4, |_| Ok(())), Err(Malformed));
    }
}
