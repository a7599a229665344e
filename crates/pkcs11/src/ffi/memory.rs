//! Copies from and to the host's memory.

use cryptoki_sys::{
    CK_ATTRIBUTE, CK_RV, CK_ULONG, CKR_ARGUMENTS_BAD, CKR_ATTRIBUTE_VALUE_INVALID,
    CKR_BUFFER_TOO_SMALL,
};

use crate::search::TemplateEntry;

/// Far more than PKCS#11 defines for any object.
pub(super) const TEMPLATE_LEN_MAX: usize = 256;
/// The largest value in a template is a certificate.
const ENTRY_BYTES_MAX: usize = 64 * 1024;
/// Fits the stack of any thread.
const CHUNK_BYTES: usize = 4096;

pub(super) unsafe fn read_template(
    template: *mut CK_ATTRIBUTE,
    count: CK_ULONG,
) -> Result<Vec<TemplateEntry>, CK_RV> {
    // SAFETY: The host's contract.
    let attributes = unsafe { read_list(template, count, TEMPLATE_LEN_MAX) }?;
    let mut entries = Vec::new();
    for attribute in attributes.ok_or(CKR_ARGUMENTS_BAD)? {
        let bytes = attribute.pValue.cast::<u8>();
        // SAFETY: The host's contract.
        let value = unsafe { read_list(bytes, attribute.ulValueLen, ENTRY_BYTES_MAX) }?;
        let value = value.ok_or(CKR_ATTRIBUTE_VALUE_INVALID)?;
        entries.push(TemplateEntry { kind: attribute.type_, value });
    }
    Ok(entries)
}

pub(super) unsafe fn read<T: Copy>(pointer: *mut T) -> Result<T, CK_RV> {
    if pointer.is_null() {
        return Err(CKR_ARGUMENTS_BAD);
    }
    // SAFETY: The host's contract, and the pointer is not null.
    Ok(unsafe { pointer.read_unaligned() })
}

/// Copies a list of the host. Returns `None`, without reading, if it is longer than `len_max`.
pub(super) unsafe fn read_list<T: Copy>(
    items: *mut T,
    len: CK_ULONG,
    len_max: usize,
) -> Result<Option<Vec<T>>, CK_RV> {
    if items.is_null() && len != 0 {
        return Err(CKR_ARGUMENTS_BAD);
    }
    let Some(len) = usize::try_from(len).ok().filter(|len| *len <= len_max) else {
        return Ok(None);
    };
    let mut list = Vec::with_capacity(len);
    for index in 0..len {
        // SAFETY: The host's contract, the pointer is not null, and `index` is below the length.
        list.push(unsafe { items.add(index).read_unaligned() });
    }
    Ok(Some(list))
}

pub(super) unsafe fn write<T: Copy>(pointer: *mut T, value: T) -> Result<(), CK_RV> {
    if pointer.is_null() {
        return Err(CKR_ARGUMENTS_BAD);
    }
    // SAFETY: The host's contract, and the pointer is not null.
    unsafe { pointer.write_unaligned(value) };
    Ok(())
}

/// A buffer of the host, with a length that goes in as the capacity and comes out as the size.
pub(super) struct OutputBuffer<T> {
    items: *mut T,
    len: *mut CK_ULONG,
    /// `None` if the host only asks for the size.
    pub(super) capacity: Option<usize>,
}

impl<T: Copy> OutputBuffer<T> {
    /// Both pointers must keep the host's contract for as long as the value lives.
    pub(super) unsafe fn new(items: *mut T, len: *mut CK_ULONG) -> Result<Self, CK_RV> {
        if len.is_null() {
            return Err(CKR_ARGUMENTS_BAD);
        }
        // Without a buffer, the length may be uninitialized.
        if items.is_null() {
            return Ok(Self { items, len, capacity: None });
        }
        // SAFETY: The host's contract.
        let capacity = unsafe { read(len) }?;
        Ok(Self { items, len, capacity: Some(usize::try_from(capacity).unwrap_or(usize::MAX)) })
    }

    /// Fails if the host has given a smaller buffer.
    pub(super) fn report_len(&self, len: usize) -> Result<(), CK_RV> {
        // SAFETY: The condition of `new`.
        unsafe { write(self.len, len as CK_ULONG) }?;
        match self.capacity {
            Some(capacity) if capacity < len => Err(CKR_BUFFER_TOO_SMALL),
            _ => Ok(()),
        }
    }

    pub(super) fn fill(&self, items: &[T]) -> Result<(), CK_RV> {
        self.report_len(items.len())?;
        if self.capacity.is_some() {
            for (index, item) in items.iter().enumerate() {
                // SAFETY: The condition of `new`, and `report_len` has checked the capacity.
                unsafe { self.items.add(index).write_unaligned(*item) };
            }
        }
        Ok(())
    }
}

/// Bytes of the host, which may be too many to copy at once.
pub(super) struct InputBuffer {
    bytes: *const u8,
    len: usize,
}

impl InputBuffer {
    pub(super) const EMPTY: Self = Self { bytes: std::ptr::null(), len: 0 };

    /// `None` beyond `len_max`. The pointer must keep the host's contract while the value lives.
    pub(super) unsafe fn new(
        bytes: *const u8,
        len: CK_ULONG,
        len_max: usize,
    ) -> Result<Option<Self>, CK_RV> {
        if bytes.is_null() && len != 0 {
            return Err(CKR_ARGUMENTS_BAD);
        }
        Ok(usize::try_from(len).ok().filter(|len| *len <= len_max).map(|len| Self { bytes, len }))
    }

    pub(super) fn for_each_chunk(&self, mut consume: impl FnMut(&[u8])) {
        let mut chunk = [0; CHUNK_BYTES];
        for start in (0..self.len).step_by(CHUNK_BYTES) {
            let len = CHUNK_BYTES.min(self.len - start);
            // SAFETY: The condition of `new`, and `len` bytes fit both the rest and our own chunk.
            unsafe { self.bytes.add(start).copy_to_nonoverlapping(chunk.as_mut_ptr(), len) };
            consume(&chunk[..len]);
        }
    }

    pub(super) fn to_vec(&self) -> Vec<u8> {
        let mut copy = Vec::with_capacity(self.len);
        self.for_each_chunk(|chunk| copy.extend_from_slice(chunk));
        copy
    }
}
