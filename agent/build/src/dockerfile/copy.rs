//! The instructions `COPY` and `ADD`.

use mezzo_builds::IgnoreFile;

use super::error::Error;
use super::instruction::Instruction;
use super::stage::Stage;
use crate::files::Mode;
use crate::plan::{Copy, Input, Source, absolute};

const COPY_FLAGS: [&str; 6] = ["chmod", "chown", "exclude", "from", "link", "parents"];
const ADD_FLAGS: [&str; 7] =
    ["checksum", "chmod", "chown", "exclude", "keep-git-dir", "link", "unpack"];
const GIT_PREFIXES: [&str; 3] = ["git@", "git://", "ssh://"];

/// Evaluates an instruction whose `--from` stands for `source`.
pub fn evaluate(instruction: &Instruction, stage: &Stage, source: Source) -> Result<Copy, Error> {
    instruction.check_flags(if instruction.keyword == "ADD" { &ADD_FLAGS } else { &COPY_FLAGS })?;
    let words = instruction.list();
    let Some((destination, words @ [_, ..])) = words.split_last() else {
        return Err(Error::Usage("one or more sources, and then the destination"));
    };

    let inputs = words.iter().map(|word| input(instruction, stage, word));
    let mut inputs = inputs.collect::<Result<Vec<_>, _>>()?;
    // Of two inputs with the same name, a here-document wins.
    inputs.sort_by_key(|input| matches!(input, Input::Document { .. }));
    if instruction.value("checksum").is_some() && !matches!(inputs[..], [Input::Url { .. }]) {
        return Err(Error::Usage("ADD --checksum=sha256:HEX URL DESTINATION"));
    }

    let excludes = Vec::from_iter(instruction.values("exclude").map(str::to_owned));
    if let Err(error) = IgnoreFile::of_patterns(&excludes) {
        return Err(Error::invalid("--exclude", &error.pattern, "write it as in .dockerignore"));
    }

    let mode = expanded_flag(instruction, stage, "chmod")?;
    let mode = mode.map(|text| {
        Mode::parse(&text).ok_or_else(|| Error::invalid("--chmod", &text, "write 0755 or u+x,go-w"))
    });
    Ok(Copy {
        source,
        inputs,
        destination: resolve_destination(stage, destination)?,
        owner: expanded_flag(instruction, stage, "chown")?,
        // BuildKit ignores `--link` beside `--chmod`.
        is_linked: instruction.switch("link")?.unwrap_or(false) && mode.is_none(),
        mode: mode.transpose()?,
        excludes,
        keeps_parents: instruction.switch("parents")?.unwrap_or(false),
    })
}

fn expanded_flag(
    instruction: &Instruction,
    stage: &Stage,
    flag: &str,
) -> Result<Option<String>, Error> {
    let value = stage.variables.expand(instruction.value(flag).unwrap_or_default())?;
    Ok((!value.is_empty()).then_some(value))
}

fn resolve_destination(stage: &Stage, word: &str) -> Result<String, Error> {
    let path = stage.variables.expand(word)?;
    let is_directory = matches!(path.rsplit('/').next(), Some("" | "."));
    Ok(stage.resolve(&path) + if is_directory { "/" } else { "" })
}

fn input(instruction: &Instruction, stage: &Stage, word: &str) -> Result<Input, Error> {
    if let Some(document) = instruction.documents.iter().find(|document| document.marker == word) {
        let mut text = document.text();
        if document.has_variables() {
            text = stage.variables.expand_document(&text)?;
        }
        return Ok(Input::Document { name: document.name.clone(), text });
    }

    let path = stage.variables.expand(word)?;
    let is_add = instruction.keyword == "ADD";
    let unpacks = instruction.switch("unpack")?;
    let url_path = path_of_url(&path);

    if url_path.is_some_and(|path| path.ends_with(".git"))
        || GIT_PREFIXES.iter().any(|prefix| path.starts_with(prefix))
    {
        let remedy = "clone it with RUN git clone, or add the URL of an archive with --unpack=true";
        return Err(Error::Unsupported { what: "a Git repository as a source", remedy });
    }

    match url_path {
        None => Ok(Input::Path { pattern: path, unpacks: unpacks.unwrap_or(is_add) }),
        Some(_) if !is_add => Err(Error::invalid("source", &path, "a URL needs ADD")),
        Some(url_path) => Ok(Input::Url {
            name: file_name(url_path),
            checksum: expanded_flag(instruction, stage, "checksum")?,
            unpacks: unpacks.unwrap_or(false),
            url: path,
        }),
    }
}

fn path_of_url(text: &str) -> Option<&str> {
    let rest = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://"))?;
    let rest = rest.split(['?', '#']).next()?;
    Some(rest.split_once('/').map_or("", |(_, path)| path))
}

/// Returns the name that a download gets in a directory.
fn file_name(url_path: &str) -> String {
    let path = percent_encoding::percent_decode_str(url_path).decode_utf8_lossy();
    match absolute("/", &path).rsplit_once('/') {
        None | Some((_, "")) => "__unnamed__".to_owned(),
        Some((_, name)) => name.to_owned(),
    }
}
