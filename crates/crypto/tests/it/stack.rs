//! Reads the unused part of a thread's stack after work on shares and root keys.

use std::fs::File;
use std::hint::black_box;
use std::os::unix::fs::FileExt;

use conclave_crypto::x_wing::XWingPrivateKey;
use conclave_crypto::{
    Entropy, HpkePrivateKey, Key, Secret, SeededEntropy, hpke_open, hpke_seal, sharing,
};

const SEARCHED_LEN: usize = 512 << 10;

#[test]
fn the_search_finds_a_copy_on_the_stack() {
    let secret = random(32);
    let copy = || {
        let mut local = [0; 4096];
        local[..32].copy_from_slice(secret.expose());
        black_box(&local);
    };
    assert!(leaves_on_the_stack(secret.expose(), copy));
}

#[test]
fn hpke_leaves_no_plaintext_on_the_stack() {
    let key = HpkePrivateKey::generate(&mut SeededEntropy::from_number(1));
    for len in [32, 114, 350] {
        let secret = random(len);
        let seal = || {
            hpke_seal(&key.public(), b"", b"", secret.expose(), &mut SeededEntropy::from_number(2))
                .unwrap()
        };
        let sealed = seal();
        let open = || drop(hpke_open(&key, b"", b"", &sealed).unwrap());
        assert!(!leaves_on_the_stack(secret.expose(), open), "open, {len} bytes");
        assert!(!leaves_on_the_stack(secret.expose(), || drop(seal())), "seal, {len} bytes");
    }
}

/// ML-KEM needs a much deeper stack than X25519.
#[test]
fn x_wing_leaves_no_seed_and_no_plaintext_on_the_stack() {
    let seed = random(32);
    let secret = random(48);
    let key = XWingPrivateKey::from_seed(Key::from_slice(seed.expose()).unwrap());
    let public = key.public();
    let seal = || public.seal(b"", b"", secret.expose(), &mut SeededEntropy::from_number(2));
    let sealed = seal().unwrap();
    // The seed of ML-KEM's key is the start of this expansion, and that of X25519 the rest.
    let mut expansion = crate::shake::Shake256::new();
    expansion.absorb(seed.expose());
    let secrets = [seed.expose(), secret.expose(), &expansion.squeeze(96)].concat();
    assert!(!leaves_on_the_stack(&secrets, || drop(key.public())));
    assert!(!leaves_on_the_stack(&secrets, || drop(seal())));
    assert!(!leaves_on_the_stack(&secrets, || drop(key.open(b"", b"", &sealed).unwrap())));
}

#[test]
fn sharing_leaves_no_key_and_no_share_on_the_stack() {
    let key = Key::from_slice(random(32).expose()).unwrap();
    let coefficients = random(sharing::coefficients_len(2));
    let deal = || sharing::deal(&key, 2, &[1, 2], &coefficients).unwrap();
    let shares = deal();
    for secret in [key.expose(), shares[1].y.expose()] {
        assert!(!leaves_on_the_stack(secret, || drop(deal())));
        assert!(!leaves_on_the_stack(secret, || drop(sharing::combine(&shares).unwrap())));
    }
}

fn random(len: usize) -> Secret {
    let mut bytes = vec![0; len];
    SeededEntropy::from_number(len as u64).fill(&mut bytes);
    Secret::from_vec(bytes)
}

/// Whether `work` leaves any block of 16 bytes of `secret` on the stack of a new thread.
fn leaves_on_the_stack(secret: &[u8], work: impl FnOnce() + Send) -> bool {
    let read_after_work = || {
        let memory = File::open("/proc/self/mem").unwrap();
        let mut stack = vec![0; SEARCHED_LEN];
        let top = std::ptr::from_ref(&memory).addr();
        // The C library gives the stack of a finished thread to the next thread.
        zeroize::zeroize_stack::<SEARCHED_LEN>();
        run_deeper(work);
        memory.read_exact_at(&mut stack, (top - SEARCHED_LEN) as u64).unwrap();
        stack
    };
    let stack = std::thread::scope(|scope| scope.spawn(read_after_work).join().unwrap());
    stack.windows(16).any(|window| secret.chunks(16).any(|block| block == window))
}

/// Keeps the frames of `work` below the frames that the reading of the stack overwrites.
#[inline(never)]
fn run_deeper(work: impl FnOnce()) {
    let padding = [0_u8; 16 << 10];
    black_box(&padding);
    let work: Box<dyn FnOnce()> = Box::new(work);
    black_box(work)();
}
