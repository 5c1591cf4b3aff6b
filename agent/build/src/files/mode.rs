//! Modes in the notation of `chmod`.

use serde::Serialize;

const ALL_BITS: u32 = 0o7777;
const EXECUTABLE: u32 = 0o111;
const OTHERS: u32 = 0o007;
const STICKY: u32 = 0o1000;
const OPERATORS: [char; 3] = ['+', '-', '='];

#[derive(Clone, Debug, Serialize)]
pub enum Mode {
    Octal(u32),
    Symbolic(Vec<Change>),
}

/// One operator of a symbolic mode, as in `go-w`.
#[derive(Clone, Debug, Serialize)]
pub struct Change {
    /// The bits of the classes before the operator.
    mask: u32,
    operator: char,
    permissions: String,
}

impl Mode {
    pub fn parse(text: &str) -> Option<Mode> {
        if let Ok(bits) = u32::from_str_radix(text, 8) {
            return (bits <= ALL_BITS).then_some(Mode::Octal(bits));
        }

        let mut changes = Vec::new();
        for clause in text.split(',') {
            let (classes, operations) = clause.split_at(clause.find(OPERATORS)?);
            let mask = class_bits(classes)?;

            let lists = operations.split(OPERATORS).skip(1);
            for (operator, list) in operations.chars().filter(|c| OPERATORS.contains(c)).zip(lists)
            {
                if !list.chars().all(|letter| "rwxXstugo".contains(letter)) {
                    return None;
                }
                // As on BSD, the sticky bit belongs to all classes except for the others.
                let mask = if list.contains('t') && mask != OTHERS { mask | STICKY } else { mask };
                changes.push(Change { mask, operator, permissions: list.to_owned() });
            }
        }
        Some(Mode::Symbolic(changes))
    }

    /// Returns the new mode of a file whose mode is `original`.
    pub fn apply(&self, original: u32, is_directory: bool) -> u32 {
        let changes = match self {
            Mode::Octal(bits) => return *bits,
            Mode::Symbolic(changes) => changes,
        };
        let is_executable = is_directory || original & EXECUTABLE != 0;

        changes.iter().fold(original, |mode, Change { mask, operator, permissions }| {
            let letters =
                permissions.chars().map(|letter| letter_bits(letter, mode, is_executable));
            let bits = letters.fold(0, |all, bits| all | bits) & mask;
            match operator {
                '+' => mode | bits,
                '-' => mode & !bits,
                _ => mode & !mask | bits,
            }
        })
    }
}

fn class_bits(classes: &str) -> Option<u32> {
    let start = if classes.is_empty() { ALL_BITS } else { 0 };
    classes.chars().try_fold(start, |bits, class| match class {
        'u' => Some(bits | 0o4700),
        'g' => Some(bits | 0o2070),
        'o' => Some(bits | OTHERS),
        'a' => Some(ALL_BITS),
        _ => None,
    })
}

/// Returns the bits of one letter after an operator, for all classes.
fn letter_bits(letter: char, mode: u32, is_executable: bool) -> u32 {
    match letter {
        'r' => 0o444,
        'w' => 0o222,
        'x' => EXECUTABLE,
        'X' if is_executable => EXECUTABLE,
        's' => 0o6000,
        't' => STICKY,
        'u' => (mode >> 6 & 7) * EXECUTABLE,
        'g' => (mode >> 3 & 7) * EXECUTABLE,
        'o' => (mode & 7) * EXECUTABLE,
        _ => 0,
    }
}
