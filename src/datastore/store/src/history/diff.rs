//! Binary deltas: a text as literals and copies from a base text.
//!
//! A delta is a sequence of instructions. Each starts with the LEB128 number
//! `length << 2 | kind`:
//!
//! | kind | what follows |
//! |---|---|
//! | 0, literal | `length` bytes |
//! | 1, base64 literal | `length` characters of base64's alphabet in 6 bits each; `length` is a multiple of 4 |
//! | 2, copy | the offset in the base, in LEB128 |
//!
//! The size of a delta decides what the history evicts, so every version of Barque
//! must encode the same bytes. A library does not promise that; changing anything
//! here needs a feature level.

use std::ops::Range;

const LITERAL: usize = 0;
const BASE64: usize = 1;
const COPY: usize = 2;

/// The base is indexed in words of this size, which is also the shortest copy.
const WORD: usize = 8;
/// After a copy this long, the texts probably continue side by side.
const ALIGNING_COPY: usize = 32;
/// Fewer characters do not pay for the instruction.
const SHORTEST_BASE64: usize = 24;

const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
const NO_DIGIT: u8 = 64;
const DIGITS: [u8; 256] = {
    let (mut digits, mut digit) = ([NO_DIGIT; 256], 0);
    while digit < ALPHABET.len() {
        digits[ALPHABET[digit] as usize] = digit as u8;
        digit += 1;
    }
    digits
};

fn word(text: &[u8], at: usize) -> Option<u64> {
    text.get(at..)?.first_chunk().copied().map(u64::from_le_bytes)
}

/// The length of the common prefix.
fn common(one: &[u8], other: &[u8]) -> usize {
    let mut length = 0;
    while let (Some(a), Some(b)) = (word(one, length), word(other, length)) {
        if a != b {
            return length + (a ^ b).trailing_zeros() as usize / 8;
        }
        length += WORD;
    }
    length + one[length..].iter().zip(&other[length..]).take_while(|(a, b)| a == b).count()
}

/// Offsets of a base's words, by hash.
struct Index {
    offsets: Vec<u32>,
    shift: u32,
}

impl Index {
    fn of(base: &[u8]) -> Self {
        let slots = (2 * base.len() / WORD).next_power_of_two().max(2);
        let mut index = Self { offsets: vec![0; slots], shift: u64::BITS - slots.ilog2() };
        let mut at = 0;
        while let Some(word) = word(base, at) {
            let slot = index.slot(word);
            index.offsets[slot] = at as u32;
            at += WORD;
        }
        index
    }

    fn slot(&self, word: u64) -> usize {
        (word.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> self.shift) as usize
    }
}

/// Appends the delta that turns `base` into `target`.
pub(super) fn encode(base: &[u8], target: &[u8], out: &mut Vec<u8>) {
    let index = Index::of(base);
    let (mut at, mut written, mut misses) = (0, 0, 0_usize);
    let (mut base_anchor, mut target_anchor) = (0, 0);
    while let Some(wanted) = word(target, at) {
        let length_at = |from| if word(base, from) == Some(wanted) { common(&base[from..], &target[at..]) } else { 0 };
        let (aligned, indexed) = (base_anchor + (at - target_anchor), index.offsets[index.slot(wanted)] as usize);
        let (mut from, mut length) = (aligned, length_at(aligned));
        if length < ALIGNING_COPY && length_at(indexed) > length {
            (from, length) = (indexed, length_at(indexed));
        }
        if length == 0 {
            // Longer steps through new data. They are odd, so they still meet indexed words.
            at += 1 + 2 * (misses / 32).min(3);
            misses += 1;
            continue;
        }
        while at > written && from > 0 && base[from - 1] == target[at - 1] {
            (at, from, length) = (at - 1, from - 1, length + 1);
        }
        write_literals(&target[written..at], out);
        write_instruction(COPY, length, out);
        write_number(from, out);
        if length >= ALIGNING_COPY {
            (base_anchor, target_anchor) = (from, at);
        }
        at += length;
        (written, misses) = (at, 0);
    }
    write_literals(&target[written..], out);
}

fn write_instruction(kind: usize, length: usize, out: &mut Vec<u8>) {
    write_number((length << 2) | kind, out);
}

fn write_number(mut number: usize, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push((number as u8) | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Secrets, tokens and hashes have no repetitions, but a small alphabet.
fn write_literals(text: &[u8], out: &mut Vec<u8>) {
    let (mut at, mut written) = (0, 0);
    while at < text.len() {
        let run = text[at..].iter().take_while(|byte| DIGITS[usize::from(**byte)] != NO_DIGIT).count();
        if run >= SHORTEST_BASE64 {
            write_plain(&text[written..at], out);
            let (groups, _) = text[at..at + run].as_chunks::<4>();
            write_instruction(BASE64, 4 * groups.len(), out);
            for group in groups {
                let bits = group.iter().fold(0_u32, |bits, byte| (bits << 6) | u32::from(DIGITS[usize::from(*byte)]));
                out.extend_from_slice(&bits.to_be_bytes()[1..]);
            }
            written = at + 4 * groups.len();
        }
        at += run + 1;
    }
    write_plain(&text[written..], out);
}

fn write_plain(text: &[u8], out: &mut Vec<u8>) {
    if !text.is_empty() {
        write_instruction(LITERAL, text.len(), out);
        out.extend_from_slice(text);
    }
}

fn read_number(delta: &mut &[u8]) -> Option<usize> {
    let mut number = 0;
    for shift in (0..usize::BITS).step_by(7) {
        let byte = take(delta, 1)?[0];
        number |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

fn take<'a>(delta: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (taken, rest) = (*delta).split_at_checked(length)?;
    *delta = rest;
    Some(taken)
}

enum Instruction<'a> {
    Literal(&'a [u8]),
    Base64(&'a [[u8; 3]]),
    Copy(Range<usize>),
}

/// `None` if it is malformed.
fn read_instruction<'a>(delta: &mut &'a [u8]) -> Option<Instruction<'a>> {
    let number = read_number(delta)?;
    let length = number >> 2;
    match number & 3 {
        LITERAL => take(delta, length).map(Instruction::Literal),
        BASE64 => Some(Instruction::Base64(take(delta, length / 4 * 3)?.as_chunks::<3>().0)),
        COPY => {
            let from = read_number(delta)?;
            Some(Instruction::Copy(from..from.checked_add(length)?))
        }
        _ => None,
    }
}

/// The length of a delta's target; `None` if it is malformed, or needs a longer base.
pub(super) fn target_length(base_length: usize, mut delta: &[u8]) -> Option<usize> {
    let mut length = 0;
    while !delta.is_empty() {
        length += match read_instruction(&mut delta)? {
            Instruction::Literal(text) => text.len(),
            Instruction::Base64(groups) => 4 * groups.len(),
            Instruction::Copy(range) if range.end <= base_length => range.len(),
            Instruction::Copy(_) => return None,
        };
    }
    Some(length)
}

/// The target, of `length` bytes, of a delta that [`encode`] made from this base.
pub(super) fn apply(base: &[u8], mut delta: &[u8], length: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(length);
    while let Some(instruction) = read_instruction(&mut delta) {
        match instruction {
            Instruction::Literal(text) => out.extend_from_slice(text),
            Instruction::Base64(groups) => {
                for group in groups {
                    let bits = u32::from_be_bytes([0, group[0], group[1], group[2]]) as usize;
                    let character = |shift: usize| ALPHABET[(bits >> shift) & 63];
                    out.extend_from_slice(&[character(18), character(12), character(6), character(0)]);
                }
            }
            Instruction::Copy(range) => out.extend_from_slice(&base[range]),
        }
    }
    assert_eq!(out.len(), length, "a delta yields the text that it was made of");
    out
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn delta(base: &[u8], target: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        encode(base, target, &mut out);
        out
    }

    /// Frozen: masters of different versions must count the same sizes.
    #[test]
    fn each_instruction_is_encoded_as_feature_level_4_defines_it() {
        let base = br#"{"phase":"Pending","image":"registry.example/web","token":"-"}"#;
        let target = br#"{"phase":"Failed","image":"registry.example/web","token":"AAABAAABAAABAAABAAABAAAB"}"#;
        let expected: [&[u8]; 8] =
            [&[42, 0], &[24], b"Failed", &[170, 1, 17], &[97], &[0, 0, 1].repeat(6), &[8], br#""}"#];
        assert_eq!(delta(base, target), expected.concat());
    }

    proptest! {
        #[test]
        fn a_delta_yields_its_target(
            base in "[ab\"]{0,300}",
            pieces in prop::collection::vec((0usize..300, 0usize..100, "[a-z0-9+/]{0,60}[é{]{0,3}"), 0..8),
        ) {
            let (base, mut target) = (base.as_bytes(), Vec::<u8>::new());
            for (from, length, literal) in pieces {
                target.extend(base.iter().skip(from).take(length).copied().chain(literal.bytes()));
            }
            prop_assert_eq!(target_length(base.len(), &delta(base, &target)), Some(target.len()));
            prop_assert_eq!(apply(base, &delta(base, &target), target.len()), target);
        }
    }
}
