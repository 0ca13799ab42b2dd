"""Writes characters.txt from Python's Unicode data and the default collation table.

Usage: python3.11 characters.py allkeys.txt > characters.txt

Protocol level 19 pins the output, so other Unicode versions need a new level and a new file.
"""

import re
import sys
import unicodedata
from collections.abc import Iterator
from pathlib import Path

UNICODE_VERSION = "14.0.0"
COLLATION_VERSION = "13.0.0"
HEADER = f"""\
# What each character outside ASCII stands for in a key. Written by characters.py, and pinned by protocol level 19.
# Derived from Unicode {UNICODE_VERSION} and allkeys.txt {COLLATION_VERSION}, (c) Unicode, Inc., under the Unicode License.
#
# FIRST LAST = A B   Each character of the range stands for the text A B, which may be empty.
# FIRST LAST + A     FIRST stands for A, the next character for the one after A, and so on."""

PUNCTUATION = "!"
IOTA_SUBSCRIPT = "\u0345"
HANGUL_SYLLABLES = range(0xAC00, 0xD7A4)
NEWER_EMOJI = range(0x1FA70, 0x1FB00)
# Hangul fillers are invisible. Collations reorder the Thai and Lao vowels that precede their consonant.
IGNORED_LETTERS = "\u115f\u1160เแโใไເແໂໃໄ"
# Variants that accent filters, search engines and number parsers merge, although Unicode does not.
LATIN = {"þ": "th", "ŋ": "n", "ĸ": "q", "ə": "e", "ǝ": "e", "ɛ": "e", "ɔ": "o", "ȷ": "j", "ꝛ": "r", "ꟃ": "w"}
ALEF_AND_KAF = {"\u0671": "\u0627", "\u06a9": "\u0643"}
YEH = dict.fromkeys("\u0649\u06cc\u06d2", "\u064a")
HEH = dict.fromkeys("\u0629\u06be\u06c1\u06c3\u06d5", "\u0647")
SIGNS = {"\u2212": "-", "\u066b": ".", "\u3002": ".", "\u2044": "/", "\u2215": "/", "\u2216": "\\"}
VARIANTS = LATIN | ALEF_AND_KAF | YEH | HEH | SIGNS


class Collation:
    """The primary weights, by which a database compares text when it ignores case and accents."""

    def __init__(self, allkeys: str) -> None:
        if f"@version {COLLATION_VERSION}" not in allkeys:
            sys.exit(f"allkeys.txt must have version {COLLATION_VERSION}")
        self.weights: dict[str, list[str]] = {}
        for code, elements in re.findall(r"^(\w+) +; (\S+)", allkeys, re.MULTILINE):
            primaries = re.findall(r"[.*](\w+)\.\w+\.\w+\]", elements)
            self.weights[chr(int(code, 16))] = [weight for weight in primaries if int(weight, 16)]
        self.first_with_weight: dict[str, str] = {}
        for char, weights in sorted(self.weights.items(), key=lambda item: (not item[0].isalnum(), item[0])):
            if len(weights) == 1 and unicodedata.normalize("NFKD", char.upper().lower()) == char:
                self.first_with_weight.setdefault(weights[0], char)

    def knows(self, char: str) -> bool:
        return char in self.weights or unicodedata.name(char, "").startswith("CJK UNIFIED")

    def equivalent(self, char: str) -> str:
        weights = self.weights.get(char)
        if weights is None or any(weight not in self.first_with_weight for weight in weights):
            return char
        return "".join(self.first_with_weight[weight] for weight in weights)


def without_stroke(letter: str) -> str:
    """The plain letter for one such as ɗ, whose hook or stroke is not a combining mark."""
    name = re.match(r"((?:LATIN|CYRILLIC) SMALL LETTER \w+) (?:WITH |BAR$)", unicodedata.name(letter, ""))
    try:
        return unicodedata.lookup(name[1]) if name else letter
    except KeyError:
        return letter


def fold_text(text: str, collation: Collation) -> str | None:
    parts = [fold(char, collation) for char in text]
    return None if None in parts else "".join(part or "" for part in parts)


def fold(char: str, collation: Collation) -> str | None:
    """The text that `char` stands for, or None if applications disagree about it."""
    category = unicodedata.category(char)
    decomposed = unicodedata.normalize("NFKD", char)
    if char.isascii():
        return char.lower()
    if ord(char) in NEWER_EMOJI:
        return PUNCTUATION
    # Case folding makes a letter of the iota subscript, and accent filters remove it.
    if category in ("Cc", "Cn", "Co", "Cs", "Nl", "No") or IOTA_SUBSCRIPT in decomposed:
        return None
    if category[0] in "LM" and not collation.knows(char):
        return None
    if category == "Nd":
        return str(int(char))
    if category[0] == "L":
        return fold_letter(char, collation)
    # Some applications remove ™, and others read it as TM.
    for reading in (decomposed, collation.equivalent(char)):
        if any(part.isalnum() and unicodedata.category(part) != "Lm" for part in reading):
            return None
    if decomposed != char:
        return fold_text(decomposed, collation)
    if category == "Cf" or category[0] == "M":
        return ""
    if category[0] == "Z":
        return " "
    return VARIANTS.get(char, "-" if category == "Pd" else PUNCTUATION)


def fold_letter(letter: str, collation: Collation) -> str | None:
    if letter in IGNORED_LETTERS:
        return ""
    for simpler in (
        unicodedata.normalize("NFKD", letter),
        letter.upper().lower(),
        collation.equivalent(letter),
        VARIANTS.get(letter, letter),
        without_stroke(letter),
    ):
        if simpler != letter:
            return fold_text(simpler, collation)
    return "" if unicodedata.category(letter) == "Lm" else letter


def lines(table: dict[int, str]) -> Iterator[str]:
    """Joins consecutive characters into ranges."""
    end = 0
    for first, text in table.items():
        if first < end:
            continue
        same = shifted = 1
        while table.get(first + same) == text:
            same += 1
        while len(text) == 1 and table.get(first + shifted) == chr(ord(text) + shifted):
            shifted += 1
        end = first + max(same, shifted)
        codes = [f"{ord(char):04X}" for char in text]
        yield " ".join([f"{first:04X}", f"{end - 1:04X}", "+" if shifted > same else "=", *codes])


def main() -> None:
    if unicodedata.unidata_version != UNICODE_VERSION:
        sys.exit(f"this Python does not have Unicode {UNICODE_VERSION}; use Python 3.11")
    collation = Collation(Path(sys.argv[1]).read_text(encoding="utf-8"))
    codes = (code for code in range(0x80, sys.maxunicode + 1) if code not in HANGUL_SYLLABLES)
    table = {code: text for code in codes if (text := fold(chr(code), collation)) is not None}
    print(HEADER, *lines(table), sep="\n")


if __name__ == "__main__":
    main()
