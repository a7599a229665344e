//! Reads PEM files as editors and shells have saved them.

use zeroize::Zeroizing;

/// The ASCII characters of a PEM file. PEM has no others, so this removes byte order marks, also
/// between concatenated files, and decodes UTF-16.
pub fn pem_text(file: &[u8]) -> Zeroizing<Vec<u8>> {
    // The full capacity, because a growing buffer leaves copies of a key behind.
    let mut text = Zeroizing::new(Vec::with_capacity(file.len()));
    text.extend(file.iter().filter(|byte| (1..0x80).contains(*byte)));
    text
}
