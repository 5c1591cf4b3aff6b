//! Runs each `cargo fuzz` target for a few seconds: first on the seed corpus, then on mutations from a fixed seed, then
//! on mutations from a fresh seed.
//!
//! `MEZZO_FUZZ_SEED=… cargo test -p mezzo-tests-fuzz` repeats a run. A failing input is saved to a file for
//! `cargo fuzz run TARGET FILE`.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::panic::catch_unwind;
use std::time::{Duration, Instant};

use mezzo_tests_fuzz::{Rng, TARGETS, Target, mutate};
use peak_alloc::PeakAlloc;

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

/// Number of inputs per fuzz target that are generated from a constant random seed. After those, each target
/// runs for `FRESH_SEED_TIME` on inputs from a seed that differs in every run.
const FIXED_SEED_INPUTS: usize = 2_000;
const FRESH_SEED_TIME: Duration = Duration::from_secs(3);

/// Memory that a fuzz target may use per byte of input, in addition to `MEMORY_BASE`. The factor is large
/// because two bytes can encode an empty list element that decodes to a large struct. A decoded message may
/// thus be a thousand times its encoded size, and a target holds up to four decoded messages at once.
const MEMORY_PER_BYTE: usize = 16 * 1024;
const MEMORY_BASE: usize = 4 * 1024 * 1024;

/// Runs all fuzz targets in sequence. They cannot be separate, parallel tests, because peak memory is measured for the
/// whole process.
#[test]
fn targets_do_not_panic_or_exceed_memory_limit() {
    let fresh_seed = match std::env::var("MEZZO_FUZZ_SEED") {
        Ok(seed) => seed.parse().expect("MEZZO_FUZZ_SEED should be a number"),
        Err(_) => RandomState::new().build_hasher().finish(),
    };
    println!("MEZZO_FUZZ_SEED={fresh_seed}");
    // Run all targets, so that one run reports all failures.
    let failed: Vec<String> =
        TARGETS.iter().filter_map(|target| run_smoke_test(target, fresh_seed).err()).collect();
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

fn run_smoke_test(target: &Target, fresh_seed: u64) -> Result<(), String> {
    let seeds = (target.seeds)();
    for seed in &seeds {
        run(target, seed)?;
    }
    let mut rng = Rng::new(1);
    for _ in 0..FIXED_SEED_INPUTS {
        run(target, &mutated_input(&seeds, &mut rng))?;
    }
    let (mut rng, end, mut count) = (Rng::new(fresh_seed), Instant::now() + FRESH_SEED_TIME, 0);
    while Instant::now() < end {
        run(target, &mutated_input(&seeds, &mut rng))?;
        count += 1;
    }
    println!(
        "{}: {} valid, {FIXED_SEED_INPUTS} fixed, {count} fresh inputs",
        target.name,
        seeds.len()
    );
    Ok(())
}

fn mutated_input(seeds: &[Vec<u8>], rng: &mut Rng) -> Vec<u8> {
    let mut input = seeds[rng.below(seeds.len())].clone();
    mutate(&mut input, seeds, rng);
    input
}

fn run(target: &Target, input: &[u8]) -> Result<(), String> {
    MEMORY.reset_peak_usage();
    let before = MEMORY.current_usage();
    let outcome = catch_unwind(|| (target.body)(input));
    let peak = MEMORY.peak_usage().saturating_sub(before);
    let allowed = MEMORY_BASE + MEMORY_PER_BYTE * input.len();
    let problem = match outcome {
        Ok(()) if peak <= allowed => return Ok(()),
        Ok(()) => format!("used {peak} bytes of memory (limit: {allowed})"),
        Err(_) => "panicked".to_owned(),
    };
    let path = std::env::temp_dir().join(format!("mezzo-fuzz-{}", target.name));
    std::fs::write(&path, input).expect("the failing input should be saved");
    let (name, length) = (target.name, input.len());
    Err(format!(
        "fuzz target {name} {problem} on an input of {length} bytes, which is saved in {}",
        path.display()
    ))
}
