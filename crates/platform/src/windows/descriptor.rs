//! Security descriptors, which hold the owner and the ACL of a file. A *SID* names a user or a
//! group, and leaves this module as text, such as `S-1-5-18`.

#![expect(unsafe_code, reason = "the standard library has no access control for Windows")]

use std::fs::File;
use std::io;
use std::os::windows::io::{AsRawHandle, FromRawHandle, OwnedHandle};
use std::ptr::null_mut;

use windows_sys::Win32::Foundation::LocalFree;
use windows_sys::Win32::Security::Authorization::{
    ConvertSidToStringSidW, ConvertStringSecurityDescriptorToSecurityDescriptorW, GetSecurityInfo,
    SDDL_REVISION_1, SE_FILE_OBJECT,
};
use windows_sys::Win32::Security::{
    ACCESS_ALLOWED_ACE, ACE_HEADER, ACL, DACL_SECURITY_INFORMATION, GetAce, GetTokenInformation,
    INHERIT_ONLY_ACE, OWNER_SECURITY_INFORMATION, PSECURITY_DESCRIPTOR, PSID, SECURITY_ATTRIBUTES,
    SECURITY_MAX_SID_SIZE, SetKernelObjectSecurity, TOKEN_QUERY, TOKEN_USER, TokenUser,
};
use windows_sys::Win32::System::SystemServices::{
    ACCESS_ALLOWED_ACE_TYPE, ACCESS_ALLOWED_CALLBACK_ACE_TYPE,
};
use windows_sys::Win32::System::Threading::{GetCurrentProcess, OpenProcessToken};

use super::win32::{check_bool, check_code, to_wide};

/// The SID of the group Everyone.
pub(super) const EVERYONE: &str = "S-1-1-0";

/// A descriptor that the system has allocated.
pub(super) struct Descriptor(PSECURITY_DESCRIPTOR);

impl Descriptor {
    pub(super) fn for_private_file() -> io::Result<Self> {
        Self::private("")
    }

    /// The files and directories inside inherit the rights.
    pub(super) fn for_private_dir() -> io::Result<Self> {
        Self::private("OICI")
    }

    /// Gives all rights (`FA`) to this user and the system (`SY`), and inherits none (`P`).
    fn private(flags: &str) -> io::Result<Self> {
        let user = current_user()?;
        let text = to_wide(format!("O:{user}D:P(A;{flags};FA;;;{user})(A;{flags};FA;;;SY)"))?;
        let mut parsed = null_mut();
        // SAFETY: `text` ends with a zero, `parsed` is writable, and the size may be null.
        check_bool(unsafe {
            ConvertStringSecurityDescriptorToSecurityDescriptorW(
                text.as_ptr(),
                SDDL_REVISION_1,
                &mut parsed,
                null_mut(),
            )
        })?;
        Ok(Self(parsed))
    }

    /// The result points into this descriptor.
    pub(super) fn attributes(&self) -> SECURITY_ATTRIBUTES {
        SECURITY_ATTRIBUTES {
            nLength: size_of::<SECURITY_ATTRIBUTES>() as u32,
            lpSecurityDescriptor: self.0,
            bInheritHandle: 0,
        }
    }
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        // SAFETY: the system has allocated the descriptor for `LocalFree`, and we own it.
        unsafe { LocalFree(self.0) };
    }
}

/// The descriptor of an existing file.
pub(super) struct FileSecurity {
    descriptor: Descriptor,
    /// Points into `descriptor`, or is null on a file system without owners.
    owner: PSID,
    /// Points into `descriptor`, or is null if everybody has all rights.
    acl: *mut ACL,
}

/// An entry of an ACL that allows something.
pub(super) struct AllowEntry {
    pub(super) sid: String,
    pub(super) rights: u32,
}

impl FileSecurity {
    pub(super) fn of(file: &File) -> io::Result<Self> {
        let mut descriptor = null_mut();
        let mut owner = null_mut();
        let mut acl = null_mut();
        let parts = OWNER_SECURITY_INFORMATION | DACL_SECURITY_INFORMATION;
        // SAFETY: the handle is open, and each requested part has a writable pointer.
        check_code(unsafe {
            GetSecurityInfo(
                file.as_raw_handle(),
                SE_FILE_OBJECT,
                parts,
                &mut owner,
                null_mut(),
                &mut acl,
                null_mut(),
                &mut descriptor,
            )
        })?;
        Ok(Self { descriptor: Descriptor(descriptor), owner, acl })
    }

    pub(super) fn owner(&self) -> io::Result<String> {
        if self.owner.is_null() {
            return Ok(EVERYONE.to_owned());
        }
        // SAFETY: the SID is part of our descriptor.
        unsafe { sid_text(self.owner) }
    }

    /// Ignores denials and conditions, and so never understates who has access.
    pub(super) fn allow_entries(&self) -> io::Result<Vec<AllowEntry>> {
        if self.acl.is_null() {
            return Ok(vec![AllowEntry { sid: EVERYONE.to_owned(), rights: u32::MAX }]);
        }
        let mut entries = Vec::new();
        // SAFETY: the ACL is part of our descriptor.
        for index in 0..unsafe { (*self.acl).AceCount } {
            let mut entry = null_mut();
            // SAFETY: the index is within the ACL, and `entry` is writable.
            check_bool(unsafe { GetAce(self.acl, index.into(), &mut entry) })?;
            // SAFETY: every entry is aligned to four bytes, and begins with a header.
            let header = unsafe { *entry.cast::<ACE_HEADER>() };
            let allows = [ACCESS_ALLOWED_ACE_TYPE, ACCESS_ALLOWED_CALLBACK_ACE_TYPE]
                .contains(&header.AceType.into());
            if allows && u32::from(header.AceFlags) & INHERIT_ONLY_ACE == 0 {
                let entry = entry.cast::<ACCESS_ALLOWED_ACE>();
                // SAFETY: both types of entries have this layout, with a whole SID at `SidStart`.
                entries.push(unsafe {
                    let sid = sid_text((&raw mut (*entry).SidStart).cast())?;
                    AllowEntry { sid, rights: (*entry).Mask }
                });
            }
        }
        Ok(entries)
    }

    /// Gives `file` exactly the same ACL. `SetSecurityInfo` could add the entries of the directory,
    /// which may admit more users.
    pub(super) fn copy_acl_to(&self, file: &File) -> io::Result<()> {
        let handle = file.as_raw_handle();
        // SAFETY: the handle is open, and the descriptor is valid.
        check_bool(unsafe {
            SetKernelObjectSecurity(handle, DACL_SECURITY_INFORMATION, self.descriptor.0)
        })
    }
}

/// The SID of this process's user.
pub(super) fn current_user() -> io::Result<String> {
    const BYTES: usize = size_of::<TOKEN_USER>() + SECURITY_MAX_SID_SIZE as usize;
    let mut token = null_mut();
    // SAFETY: the handle of the own process is always valid, and `token` is writable.
    check_bool(unsafe { OpenProcessToken(GetCurrentProcess(), TOKEN_QUERY, &mut token) })?;
    // SAFETY: the handle is new, so we are its only owner.
    let token = unsafe { OwnedHandle::from_raw_handle(token) };
    let mut buffer = [0_u64; BYTES.div_ceil(8)];
    let user = buffer.as_mut_ptr().cast::<TOKEN_USER>();
    let mut written = 0;
    // SAFETY: the buffer is aligned, and has at least `BYTES` bytes.
    check_bool(unsafe {
        GetTokenInformation(
            token.as_raw_handle(),
            TokenUser,
            user.cast(),
            BYTES as u32,
            &mut written,
        )
    })?;
    // SAFETY: the call has written the structure, and its SID, into the buffer.
    unsafe { sid_text((*user).User.Sid) }
}

/// # Safety
/// `sid` must point to a whole SID.
unsafe fn sid_text(sid: PSID) -> io::Result<String> {
    let mut wide = null_mut();
    // SAFETY: the caller guarantees the SID. After a success, `wide` is a string with a terminating
    // zero, which we must free.
    unsafe {
        check_bool(ConvertSidToStringSidW(sid, &mut wide))?;
        let len = (0..).take_while(|&at| *wide.add(at) != 0).count();
        let text = String::from_utf16_lossy(std::slice::from_raw_parts(wide, len));
        LocalFree(wide.cast());
        Ok(text)
    }
}
