//! Keeps Buildah from taking a stale step from the cache.
//!
//! The key of a step must cover all that the step reads. The keys of Buildah 1.43 have two gaps:
//!
//! - They cover the files of a bind mount only if the mount says `type=bind`, has plain values, and
//!   names neither a stage nor a link. A mount without a type gets its type here, and any other
//!   such `RUN` gets a unique key.
//! - They cover the values of arguments only for `RUN`, and not for `ENV A=$B` or `WORKDIR $B`. But
//!   they cover the names, so each `ARG` gets a further argument with a hash of the values as name.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use crate::digest::Digest;

/// Characters that Buildah interprets for the mount, but not always for the key.
const SPECIAL_CHARACTERS: [char; 4] = ['$', '"', '\'', '\\'];
/// Number of hexadecimal digits of the hash in the name of an argument.
const HASH_DIGITS: usize = 12;

/// The state of one pass over a Dockerfile.
pub struct CacheGuard {
    /// The directory of each context, by the value of `from`. The main context has the empty name.
    contexts: BTreeMap<String, PathBuf>,
    /// A word that no other build uses.
    nonce: String,
    /// A text that stands for the value of each argument from the request, or from an `ARG` before
    /// the first stage.
    arguments: BTreeMap<String, String>,
    /// The names of the stages so far, in lowercase.
    stages: BTreeSet<String>,
    is_in_stage: bool,
}

impl CacheGuard {
    pub fn new(
        contexts: BTreeMap<String, PathBuf>,
        arguments: BTreeMap<String, String>,
        nonce: String,
    ) -> CacheGuard {
        CacheGuard { contexts, nonce, arguments, stages: BTreeSet::new(), is_in_stage: false }
    }

    /// Returns the Dockerfile to build. Only `ARG` and the flags of `RUN` change.
    pub fn apply(mut self, dockerfile: &str) -> String {
        // Editors on Windows begin a file with a byte order mark, which would hide the first word.
        let dockerfile = dockerfile.trim_start_matches('\u{feff}');
        let escape = escape_character(dockerfile);
        let mut result = String::new();
        let mut rest = dockerfile;

        while !rest.is_empty() {
            let (instruction, length) = read_instruction(rest, escape);
            let (text, after) = rest.split_at(length);
            let guarded = self.guard(&instruction);
            if guarded == instruction {
                result += text;
            } else {
                result += &guarded;
                result.push('\n');
            }

            let (documents, after) = after.split_at(here_documents_length(&instruction, after));
            result += documents;
            rest = after;
        }
        result
    }

    fn guard(&mut self, instruction: &str) -> String {
        let lowercase = instruction.to_lowercase();
        match Vec::from_iter(lowercase.split_whitespace()).as_slice() {
            ["run", ..] => self.guard_flags(instruction, 1),
            ["onbuild", "run", ..] => self.guard_flags(instruction, 2),
            ["arg", _, ..] | ["onbuild", "arg", _, ..] => self.guard_arguments(instruction),
            ["from", words @ ..] => {
                self.is_in_stage = true;
                if let [.., "as", name] = words {
                    self.stages.insert((*name).to_owned());
                }
                instruction.to_owned()
            }
            _ => instruction.to_owned(),
        }
    }

    /// A default that names an argument or a variable of the stage needs no care, because the key
    /// of each step covers the steps before it.
    fn guard_arguments(&mut self, instruction: &str) -> String {
        let mut inputs = self.arguments.clone();
        inputs.retain(|name, _| instruction.contains(name.as_str()));
        let hash = Digest::of(format!("{instruction}{inputs:?}").as_bytes()).hex();

        if self.is_in_stage {
            return format!("{instruction} _KEY_{}=", &hash[..HASH_DIGITS]);
        }

        for word in instruction.split_whitespace().skip(1) {
            let name = word.split_once('=').map_or(word, |(name, _)| name);
            self.arguments.insert(name.to_owned(), hash.clone());
        }
        instruction.to_owned()
    }

    /// Guards the flags that follow the first `keyword_count` words.
    fn guard_flags(&self, instruction: &str, mut keyword_count: usize) -> String {
        let mut result = String::new();
        let mut pieces = instruction.split_inclusive(char::is_whitespace).peekable();

        while let Some(piece) =
            pieces.next_if(|piece| keyword_count > 0 || piece.trim().is_empty() || is_flag(piece))
        {
            match piece.strip_prefix("--mount=") {
                Some(options) => result += &self.guard_mount(options),
                None => result += piece,
            }
            if !piece.trim().is_empty() {
                keyword_count = keyword_count.saturating_sub(1);
            }
        }

        result.extend(pieces);
        result
    }

    /// Returns the flags that replace one `--mount`. `options` may end with a space.
    fn guard_mount(&self, options: &str) -> String {
        let value = |names: &[&str]| {
            let mut pairs = options.trim_end().split(',').filter_map(|pair| pair.split_once('='));
            pairs.rfind(|(name, _)| names.contains(name)).map(|(_, value)| value)
        };
        let kind = value(&["type"]);
        let from = value(&["from"]).unwrap_or_default();
        let source = value(&["source", "src"]).unwrap_or_default();

        // A quoted space ends `options` early, and hides the flags behind it.
        let is_cut = options.matches(['"', '\'']).count() % 2 == 1;
        let is_bind = kind.is_none_or(|kind| kind == "bind" || kind.contains(SPECIAL_CHARACTERS));
        let is_plain = !options.contains(SPECIAL_CHARACTERS) && !source.contains('=');

        if is_cut || is_bind && !(is_plain && self.is_hashed(from, source)) {
            // The mount of an unknown secret has no effect, except that its text is in the key.
            format!("--mount=type=secret,id=uncached-{} --mount={options}", self.nonce)
        } else if kind.is_none() {
            format!("--mount=type=bind,{options}")
        } else {
            format!("--mount={options}")
        }
    }

    /// Returns whether Buildah hashes the files that a bind mount shows.
    fn is_hashed(&self, from: &str, source: &str) -> bool {
        if self.stages.contains(&from.to_lowercase()) || from.parse::<usize>().is_ok() {
            return false;
        }

        let source = source.trim_matches('/');
        self.contexts.get(from).is_none_or(|directory| !directory.join(source).is_symlink())
    }
}

fn is_flag(word: &str) -> bool {
    word.starts_with("--")
}

/// Returns the character that continues a line, which a comment at the top can change.
fn escape_character(dockerfile: &str) -> char {
    let mut directives = dockerfile.lines().take_while(|line| line.starts_with('#'));
    let is_changed = directives.any(|line| line.replace(' ', "").eq_ignore_ascii_case("#escape=`"));
    if is_changed { '`' } else { '\\' }
}

/// Returns the first instruction of `text` as one line without comments, and its length in `text`.
fn read_instruction(text: &str, escape: char) -> (String, usize) {
    let mut instruction = String::new();
    let mut length = 0;

    for line in text.split_inclusive('\n') {
        length += line.len();
        let content = line.trim_end();
        if content.is_empty() || content.trim_start().starts_with('#') {
            if instruction.is_empty() {
                break;
            }
        } else if let Some(start) = content.strip_suffix(escape) {
            instruction += start;
        } else {
            instruction += content;
            break;
        }
    }
    (instruction, length)
}

/// Returns the length of the here-documents of `instruction`, with which `text` begins.
fn here_documents_length(instruction: &str, text: &str) -> usize {
    let words = instruction.split_whitespace();
    let names =
        words.filter_map(|word| word.trim_start_matches(char::is_numeric).strip_prefix("<<"));
    let mut length = 0;

    for name in names {
        let name = name.trim_start_matches('-').trim_matches(['"', '\'']);
        let mut end = length;
        let is_found = text[length..].split_inclusive('\n').any(|line| {
            end += line.len();
            line.trim() == name
        });

        // Without a name or a last line, the word is a shift or a part of a string.
        if is_found && !name.is_empty() {
            length = end;
        }
    }
    length
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    const UNCACHED: &str = "--mount=type=secret,id=uncached-1";

    fn guard(dockerfile: &str) -> String {
        let context = tempfile::tempdir().unwrap();
        symlink("file", context.path().join("link")).unwrap();
        let contexts = BTreeMap::from([(String::new(), context.path().to_owned())]);
        CacheGuard::new(contexts, BTreeMap::new(), "1".to_owned()).apply(dockerfile)
    }

    #[test]
    fn mount_without_a_type_gets_its_type() {
        let dockerfile =
            "# a \\\nrun --mount=type=cache,target=/c \\\n# b\n --mount=tar\\\nget=. go\n";

        let expected = "# a \\\nrun --mount=type=cache,target=/c  --mount=type=bind,target=. go\n";
        assert_eq!(guard(dockerfile), expected);
        let dockerfile = "\u{feff}# escape=`\nRUN `\n--mount=target=. go";
        assert_eq!(guard(dockerfile), "# escape=`\nRUN --mount=type=bind,target=. go\n");
    }

    #[test]
    fn step_with_a_gap_in_its_key_is_not_cached() {
        for options in [
            "type=bind,from=tools,target=/a",
            "from=0,target=/a",
            "type=bind,from=$STAGE,target=/a",
            "type=bind,src=link,target=/a",
            "type=cache,target=\"/a b\" --mount=target=.",
        ] {
            let guarded = guard(&format!("FROM a AS Tools\nRUN --mount={options} go\n"));

            assert_eq!(guarded, format!("FROM a AS Tools\nRUN {UNCACHED} --mount={options} go\n"));
        }
    }

    #[test]
    fn commands_documents_and_reliable_mounts_stay_as_they_are() {
        let dockerfile = "FROM a AS tools
RUN --mount=type=bind,source=file,target=/a \\
    --mount=type=bind,from=alpine:3,target=/b \\
    --mount=type=cache,from=tools,id=$ARCH,target=/c \\
    docker run --mount=target=/d
COPY <<-'END' /Dockerfile
RUN --mount=target=. go
\tEND
";

        assert_eq!(guard(dockerfile), dockerfile);
    }

    #[test]
    fn argument_of_a_stage_changes_only_with_its_own_value() {
        let last_line = |dockerfile: &str, name: &str, value: &str| {
            let arguments = BTreeMap::from([(name.to_owned(), value.to_owned())]);
            let guarded =
                CacheGuard::new(BTreeMap::new(), arguments, String::new()).apply(dockerfile);
            guarded.lines().last().unwrap().to_owned()
        };
        let dockerfile = "ARG X=1\nARG Y=$X\nARG Z\nFROM a\nARG Y";
        let original = last_line(dockerfile, "Z", "1");

        assert!(original.starts_with("ARG Y _KEY_"), "{original}");
        assert_eq!(last_line(dockerfile, "Z", "2"), original);
        assert_ne!(last_line(dockerfile, "Y", "2"), original);
        assert_ne!(last_line(dockerfile, "X", "2"), original);
        assert_ne!(last_line(&dockerfile.replace("X=1", "X=2"), "Z", "1"), original);
    }

    #[test]
    fn shift_hides_no_later_instruction() {
        let guarded = guard("RUN echo $((1 << 2)) $((1 <<2))\nRUN --mount=target=. go\n\n");

        assert!(guarded.contains("type=bind"), "{guarded}");
    }
}
