//! Runs each `cargo fuzz` target briefly. CI uses a fixed seed. The suite `seeds` runs more inputs
//! of that seed, and also a random seed.
//!
//! `MEZZO_FUZZ_SEED=… cargo test -p mezzo-tests-fuzz` repeats a run. A failing input is saved to a
//! file for `cargo fuzz run --fuzz-dir libfuzzer TARGET FILE`.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::panic::catch_unwind;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use mezzo_tests_fuzz::{Rng, TARGETS, Target, mutate};
use peak_alloc::PeakAlloc;

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

/// Effort per fuzz target.
const FIXED_SEED_INPUTS: usize = 300;
const MORE_INPUTS: usize = 2_000;
const RANDOM_SEED_TIME: Duration = Duration::from_secs(3);

/// Memory that a fuzz target may use per byte of input, in addition to `MEMORY_BASE`. The factor is
/// large because two bytes can encode an empty list element that decodes to a large struct. A
/// decoded message may thus be a thousand times its encoded size, and a target holds up to four
/// decoded messages at once.
const MEMORY_PER_BYTE: usize = 16 * 1024;
const MEMORY_BASE: usize = 4 * 1024 * 1024;
/// Memory of the target `launches`, whatever the size of its input: no definition may expand beyond
/// it.
const LAUNCH_MEMORY: usize = 64 * 1024 * 1024;

#[test]
fn targets_survive_inputs_of_fixed_seed() {
    run_all(1, FIXED_SEED_INPUTS, Duration::MAX);
}

/// Part of the suite `seeds`.
mod more_seeds {
    use super::*;

    #[test]
    fn targets_survive_more_inputs_of_fixed_seed() {
        run_all(1, MORE_INPUTS, Duration::MAX);
    }
}

#[test]
fn targets_survive_inputs_of_random_seed() {
    let seed = match std::env::var("MEZZO_FUZZ_SEED") {
        Ok(seed) => seed.parse().expect("MEZZO_FUZZ_SEED should be a number"),
        Err(_) => RandomState::new().build_hasher().finish(),
    };
    println!("MEZZO_FUZZ_SEED={seed}");
    run_all(seed, usize::MAX, RANDOM_SEED_TIME);
}

/// Runs each target on its corpus and then on `count` mutations, or until `time` has passed.
fn run_all(seed: u64, count: usize, time: Duration) {
    // Peak memory is measured for the whole process.
    static ALONE: Mutex<()> = Mutex::new(());
    let _alone = ALONE.lock();

    // Run all targets, so that one run reports all failures.
    let mut failed = Vec::new();
    for target in TARGETS {
        println!("{}", target.name);
        let corpus = (target.seeds)();
        let mut rng = Rng::new(seed);
        let start = Instant::now();
        let rounds = (0..count).take_while(|_| start.elapsed() < time);
        let mut inputs =
            corpus.iter().cloned().chain(rounds.map(|_| mutated_input(&corpus, &mut rng)));
        failed.extend(inputs.find_map(|input| run(target, &input).err()));
    }

    assert!(failed.is_empty(), "{}", failed.join("\n"));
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

    let allowed = match target.name {
        "launches" => LAUNCH_MEMORY,
        _ => MEMORY_BASE + MEMORY_PER_BYTE * input.len(),
    };
    let problem = match outcome {
        Ok(()) if peak <= allowed => return Ok(()),
        Ok(()) => format!("used {peak} bytes of memory (limit: {allowed})"),
        Err(_) => "panicked".to_owned(),
    };

    let path = std::env::temp_dir().join(format!("mezzo-fuzz-{}", target.name));
    std::fs::write(&path, input).expect("the failing input should be saved");
    let name = target.name;
    let length = input.len();
    Err(format!(
        "fuzz target {name} {problem} on an input of {length} bytes, which is saved in {}",
        path.display()
    ))
}
