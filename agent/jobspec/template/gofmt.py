"""Go's package fmt for the values of templates: Sprint, Sprintln and Sprintf.

Where Go would print an error mark such as %!d(string=x), these raise ValueRefused.

Source: https://pkg.go.dev/fmt (Printing, Format errors).
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from decimal import Decimal

from agent.jobspec.template.budget import Spend
from agent.jobspec.template.errors import ValueRefused
from agent.jobspec.template.gotime import MONTHS, GoTime
from agent.jobspec.template.literals import RUNE_MAX, Escapes, as_bytes, can_backquote, from_bytes, go_quote, quoting
from agent.jobspec.template.values import (
    Byte,
    Month,
    Omitted,
    Real,
    Value,
    Weekday,
    Whole,
    from_context,
    items,
    sorted_keys,
    type_name,
)

TEXT_MAX = 16 << 20
"""The maximum length of the text from one call, in characters."""

_NUMBER_MAX = 1_000_000  # of a width or precision that is an argument
_PLAIN_EXPONENTS = range(-4, 6)  # %v and %g write these numbers without an exponent
_PLAIN_IN_JSON = range(-6, 21)  # the same in encoding/json

_PIECE = 1 << 16  # characters
_ESCAPED_A_STEP = 32  # characters that can be escaped in the time of a step
_RARE_ESCAPED_A_STEP = 8  # the same for texts with characters outside ASCII

_DIRECTIVE_STEPS = 4  # the cost of one % in a layout

DEPTH_MAX = 70  # above that of a param, with the maps around it
"""The maximum nesting of a printed value."""


def sprint(values: Sequence[Value], spend: Spend) -> str:
    """Return the values as text, with a space between two values if neither is a string."""
    out = _Writer()
    plain = _Flags(spend)
    after_string = False
    for index, value in enumerate(values):
        is_string = isinstance(value, str)
        if index and not is_string and not after_string:
            out.write(" ")
        out.write(format_value(value, "v", plain))
        after_string = is_string
    return out.text()


def sprintln(values: Sequence[Value], spend: Spend) -> str:
    """Return the values as text, with a space between them and a newline at the end."""
    out = _Writer()
    plain = _Flags(spend)
    for index, value in enumerate(values):
        out.write(" " if index else "")
        out.write(format_value(value, "v", plain))
    return out.text() + "\n"


def escape(text: str, table: Escapes, spend: Spend) -> str:
    """Return a text with its characters escaped. A long text is escaped, paid for and measured in pieces."""
    out = _Writer()
    for start in range(0, len(text), _PIECE):
        piece = text[start : start + _PIECE]
        spend(steps=len(piece) // (_ESCAPED_A_STEP if piece.isascii() else _RARE_ESCAPED_A_STEP))
        out.write(piece.translate(table))
    return out.text()


def too_long() -> ValueRefused:
    """Return the error for a text of more than TEXT_MAX characters."""
    return ValueRefused(f"text longer than {TEXT_MAX >> 20} MiB")


class _Writer:
    """Collects text up to TEXT_MAX."""

    def __init__(self) -> None:
        self._parts: list[str] = []
        self._length = 0

    def write(self, part: str) -> None:
        self._length += len(part)
        if self._length > TEXT_MAX:
            raise too_long()
        self._parts.append(part)

    def text(self) -> str:
        return "".join(self._parts)


@dataclass(frozen=True, slots=True)
class _Flags:
    """The flags between % and the verb, and the budget.

    `go_syntax` is the # of %#v, which then no longer counts as #.
    """

    spend: Spend
    minus: bool = False
    plus: bool = False
    sharp: bool = False
    space: bool = False
    zero: bool = False
    width: int | None = None
    precision: int | None = None
    go_syntax: bool = False

    def pad(self, text: str, *, zero: bool | None = None) -> str:
        if self.width is None:
            return text
        missing = self.width - len(text if text.isascii() else from_bytes(as_bytes(text)))
        if missing <= 0:
            return text
        if self.minus:
            return text + " " * missing
        fill = "0" if (self.zero if zero is None else zero) else " "
        return fill * missing + text


class _BadVerb(Exception):
    """The verb does not fit the type."""


def format_value(value: Value, verb: str, flags: _Flags, depth: int = 0) -> str:
    """Format one value with one verb. Raises ValueRefused if the verb does not fit."""
    if value is None or isinstance(value, Omitted):
        return _format_nil(verb, flags, depth)
    if depth == 0 and verb == "T":
        return flags.pad(_truncate(type_name(value), flags))
    try:
        if isinstance(value, Mapping):
            return _format_map(value, verb, flags, depth)
        if isinstance(value, list | tuple):
            return _format_list(value, verb, flags, depth)
        return _format_basic(value, verb, flags)
    except _BadVerb:
        cure = "use %v, or give the param the right `type`"
        raise ValueRefused(f"%{verb} cannot format a value of type {type_name(value)}; {cure}") from None


def _format_basic(value: bool | int | float | str | GoTime, verb: str, flags: _Flags) -> str:  # noqa: FBT001  # a value
    match value:
        case bool():
            return _format_bool(value, verb, flags)
        case int():
            return _format_int(value, verb, flags)
        case Real() if verb == "d" and value.is_integer():
            return _format_int(int(value), verb, flags)
        case float():
            return _format_float(value, verb, flags)
        case str():
            return _format_string(value, verb, flags)
        case _:
            return _format_time(value, verb, flags)


def _format_nil(verb: str, flags: _Flags, depth: int) -> str:
    if depth:
        return "interface {}(nil)" if flags.go_syntax else "<nil>"
    if verb not in "vT":
        raise ValueRefused(f"%{verb} cannot format nil")
    return flags.pad("<nil>")


def _format_bool(value: bool, verb: str, flags: _Flags) -> str:  # noqa: FBT001  # the value itself
    if verb not in "tv":
        raise _BadVerb
    return flags.pad("true" if value else "false")


def _format_int(value: int, verb: str, flags: _Flags) -> str:
    if isinstance(value, Month | Weekday) and verb in "vsxXq" and not flags.go_syntax:
        return _format_string(str(value), verb, flags)
    match verb:
        case "v" if flags.go_syntax and isinstance(value, Byte):
            return _integer(value, "x", replace(flags, sharp=True))
        case "v" | "d":
            return _integer(value, "d", flags)
        case "b" | "o" | "O" | "x" | "X":
            return _integer(value, verb, flags)
        case "c":
            return flags.pad(_rune(value))
        case "q":
            return flags.pad(go_quote(_rune(value), "'", ascii_only=flags.plus))
        case "U":
            return _unicode(value, flags)
        case "e" | "E" | "f" | "F" | "g" | "G" if isinstance(value, Whole):
            return _format_float(value, verb, flags)
    raise _BadVerb


def _rune(code: int) -> str:
    return chr(code) if 0 <= code <= RUNE_MAX and not 0xD800 <= code <= 0xDFFF else "\ufffd"


def _unicode(value: int, flags: _Flags) -> str:
    code = value % (1 << 64)
    text = f"U+{code:0{max(flags.precision or 4, 4)}X}"
    if flags.sharp and code <= RUNE_MAX and chr(code).isprintable():
        text += f" '{chr(code)}'"
    return flags.pad(text, zero=False)


def _integer(value: int, verb: str, flags: _Flags) -> str:
    sign = "-" if value < 0 else "+" if flags.plus else " " if flags.space else ""
    digits = format(abs(value), verb.lower() if verb == "O" else verb)
    least = 0
    if flags.precision is not None:
        least = flags.precision
        if least == 0 and value == 0:
            return " " * (flags.width or 0)
    elif flags.zero and flags.width is not None and not flags.minus:
        least = flags.width - len(sign)
    digits = digits.rjust(least, "0")
    prefix = "0o" if verb == "O" else ""
    if flags.sharp and verb == "b":
        prefix = "0b"
    elif flags.sharp and verb == "o" and digits[0] != "0":
        prefix = "0"
    elif flags.sharp and verb in "xX":
        prefix = "0" + verb
    return flags.pad(sign + prefix + digits, zero=False)


def _digits(value: float, verb: str, precision: int | None) -> str:
    """Return a number as a verb of floats writes it, without the effect of flags."""
    if verb in "vgG":
        plain = _PLAIN_IN_JSON if verb == "v" and isinstance(value, Real) else _PLAIN_EXPONENTS
        number = _shortest(float(value), plain) if precision is None else f"{value:.{precision}g}"
    elif verb in "feEF":
        places = 6 if precision is None else precision
        if verb in "fF" and isinstance(value, Whole):  # as a float it would lose digits
            return f"{value}.{'0' * places}".removesuffix(".")
        number = f"{value:.{places}{verb.lower()}}"
    elif verb in "xX":
        number = _hexadecimal(value, precision)
    else:
        number = _binary(value)
    return number.upper() if verb.isupper() else number


def _format_float(value: float, verb: str, flags: _Flags) -> str:
    if verb not in "vgGfFeExXb":
        raise _BadVerb
    if not math.isfinite(value):
        return _not_a_number(value, flags)
    precision = flags.precision
    number = _digits(value, verb, precision)
    sign, number = ("-", number[1:]) if number[0] == "-" else ("+", number)
    if flags.space and sign == "+" and not flags.plus:
        sign = " "
    if flags.sharp and verb != "b":
        number = _keep_point(number, verb, precision)
    if not flags.plus and sign == "+":
        return flags.pad(number)
    if flags.zero and not flags.minus and flags.width is not None:
        return sign + number.rjust(flags.width - 1, "0")
    return flags.pad(sign + number)


def _not_a_number(value: float, flags: _Flags) -> str:
    if math.isnan(value):
        return flags.pad("+NaN" if flags.plus else " NaN" if flags.space else "NaN", zero=False)
    sign = "-" if value < 0 else " " if flags.space and not flags.plus else "+"
    return flags.pad(f"{sign}Inf", zero=False)


def _shortest(value: float, plain: range) -> str:
    """Return the fewest digits that give the same number. plain: the exponents that are not written."""
    number = Decimal(repr(value)).normalize()
    if number.adjusted() in plain:
        return f"{number:f}"
    mantissa, _, exponent = f"{number:e}".partition("e")
    return f"{mantissa}e{int(exponent):+03}"


def _keep_point(number: str, verb: str, precision: int | None) -> str:
    """Apply the # flag: always a decimal point, and for %g the trailing zeros."""
    mantissa, mark, exponent = re.split(r"([eEpP]|$)", number, maxsplit=1)[:3]
    wanted = 0
    if verb in "vgG":
        wanted = (6 if precision is None else precision) - len(re.sub(r"^0\.0*|\.", "", mantissa))
    if "." not in mantissa:
        mantissa += "."
    return mantissa + "0" * wanted + mark + exponent


def _hexadecimal(value: float, precision: int | None) -> str:
    sign = "-" if math.copysign(1, value) < 0 else ""
    fraction, exponent = math.frexp(abs(value))
    mantissa, exponent = (int(fraction * (1 << 53)), exponent - 1) if value else (0, 0)
    if precision is not None and precision < 13:
        drop = 4 * (13 - precision)
        mantissa, rest = divmod(mantissa, 1 << drop)
        half = 1 << (drop - 1)
        mantissa += rest > half or (rest == half and mantissa % 2 == 1)
        mantissa <<= drop
        if mantissa >> 53:
            mantissa = mantissa >> 1
            exponent = exponent + 1
    digits = f"{mantissa & ((1 << 52) - 1):013x}"
    digits = digits.rstrip("0") if precision is None else digits[:precision].ljust(precision, "0")
    point = "." if digits else ""
    return f"{sign}0x{mantissa >> 52}{point}{digits}p{'-' if exponent < 0 else '+'}{abs(exponent):02}"


def _binary(value: float) -> str:
    fraction, exponent = math.frexp(value)
    mantissa, exponent = (int(fraction * (1 << 53)), exponent - 53) if value else (0, -1074)
    return f"{mantissa}p{exponent:+d}"


def _truncate(text: str, flags: _Flags) -> str:
    return text if flags.precision is None else text[: flags.precision]


def _format_string(value: str, verb: str, flags: _Flags) -> str:
    if verb == "s" or (verb == "v" and not flags.go_syntax):
        return flags.pad(_truncate(value, flags))
    if verb in "vq":
        text = _truncate(value, flags)
        if flags.sharp and can_backquote(text):
            return flags.pad(f"`{text}`")
        quoted = escape(text, quoting('"', ascii_only=flags.plus), flags.spend)
        return flags.pad(f'"{quoted}"')
    if verb not in "xX":
        raise _BadVerb
    data = as_bytes(value)[: flags.precision]
    prefix = "0" + verb if flags.sharp and data else ""
    if len(data) * (3 + len(prefix) if flags.space else 2) > TEXT_MAX:
        raise too_long()
    text = data.hex(" ").replace(" ", f" {prefix}") if flags.space else data.hex()
    return flags.pad(prefix + (text if verb == "x" else text.upper()))


def _format_time(value: GoTime, verb: str, flags: _Flags) -> str:
    if verb == "v" and flags.go_syntax:
        now = value.civil()
        zone = "time.UTC" if value.zone == "UTC" else f"time.Location({go_quote(value.zone)})"
        clock = f"{now.hour}, {now.minute}, {now.second}, {value.nanos}"
        return flags.pad(f"time.Date({now.year}, time.{MONTHS[now.month - 1]}, {now.day}, {clock}, {zone})")
    if verb not in "vsxXq":
        raise _BadVerb
    return _format_string(str(value), verb, flags)


def _format_map(value: Mapping[str, object], verb: str, flags: _Flags, depth: int) -> str:
    _refuse_address(verb, depth)
    pairs = (
        f"{format_value(key, verb, flags, depth + 1)}:{format_value(from_context(value[key]), verb, flags, depth + 1)}"
        for key in sorted_keys(value)
    )
    if flags.go_syntax:
        return enclosed("map[string]interface {}{", pairs, ", ", "}", depth, flags.spend)
    return enclosed("map[", pairs, " ", "]", depth, flags.spend)


def _format_list(value: list[object] | tuple[object, ...], verb: str, flags: _Flags, depth: int) -> str:
    _refuse_address(verb, depth)
    elements = (format_value(item, verb, flags, depth + 1) for item in items(value))
    if flags.go_syntax:
        return enclosed(f"{type_name(value)}{{", elements, ", ", "}", depth, flags.spend)
    return enclosed("[", elements, " ", "]", depth, flags.spend)


def enclosed(opening: str, parts: Iterable[str], separator: str, closing: str, depth: int, spend: Spend) -> str:
    """Return the parts of a list or map as one text. Each part is paid for and measured before the next is made."""
    if depth > DEPTH_MAX:
        raise ValueRefused(f"value nested deeper than {DEPTH_MAX} levels")
    out = _Writer()
    out.write(opening)
    for index, part in enumerate(parts):
        spend(len(part))
        out.write(separator if index else "")
        out.write(part)
    out.write(closing)
    return out.text()


def _refuse_address(verb: str, depth: int) -> None:
    if verb == "p" and depth == 0:
        raise ValueRefused("%p prints an address, which differs from run to run")


_FLAG_RUN = re.compile("[-+# 0]*")


def sprintf(layout: str, values: Sequence[Value], spend: Spend) -> str:
    """Return the values formatted by `layout`."""
    return _Sprintf(layout, values, spend).run()


class _Sprintf:
    """One call: its position in the layout, and the next argument."""

    def __init__(self, layout: str, values: Sequence[Value], spend: Spend) -> None:
        self._plain = _Flags(spend)
        self._layout = layout
        self._last_bracket = layout.rfind("]")
        self._values = values
        self._pos = 0
        self._argument = 0
        self._reordered = False
        self._good_index = True
        self._after_index = False
        self._out = _Writer()

    def run(self) -> str:
        while True:
            percent = self._layout.find("%", self._pos)
            if percent < 0:
                self._out.write(self._layout[self._pos :])
                break
            self._out.write(self._layout[self._pos : percent])
            self._pos = percent + 1
            self._plain.spend(steps=_DIRECTIVE_STEPS)
            self._directive()
        if not self._reordered and self._argument < len(self._values):
            raise ValueRefused(
                f"the format uses {self._argument} of its {len(self._values)} values; add a verb for each"
            )
        return self._out.text()

    def _peek(self) -> str:
        return self._layout[self._pos : self._pos + 1]

    def _directive(self) -> None:
        self._good_index = True
        self._after_index = False
        flags = self._flags()
        self._index()
        flags = self._width(flags)
        flags = self._precision(flags)
        if not self._after_index:
            self._index()
        verb = self._peek()
        if not verb:
            raise ValueRefused("the format ends with %; write %% for a percent sign")
        self._pos += 1
        if verb == "%":
            self._out.write("%")
        elif not self._good_index:
            raise ValueRefused(f"%{verb} has an invalid argument index")
        elif self._argument >= len(self._values):
            raise ValueRefused(f"there is no value for %{verb}; add one, or write %% for a percent sign")
        else:
            if verb == "v":
                flags = replace(flags, go_syntax=flags.sharp, sharp=False, plus=False)
            self._out.write(format_value(self._values[self._argument], verb, flags))
            self._argument += 1

    def _flags(self) -> _Flags:
        found = _FLAG_RUN.match(self._layout, self._pos)
        assert found is not None, "the pattern matches everywhere"
        self._pos = found.end()
        return _Flags(
            self._plain.spend,
            minus="-" in found[0],
            plus="+" in found[0],
            sharp="#" in found[0],
            space=" " in found[0],
            zero="0" in found[0],
        )

    def _index(self) -> None:
        """Read an explicit argument index, [n]."""
        self._after_index = False
        if self._peek() != "[":
            return
        self._reordered = True
        end = self._layout.find("]", self._pos) if self._pos < self._last_bracket else -1
        if end < 0:
            self._pos += 1
            self._good_index = False
            return
        inside = self._layout[self._pos + 1 : end]
        self._pos = end + 1
        number = int(inside) if re.fullmatch(r"[0-9]{1,7}", inside) else 0
        self._after_index = number > 0 or inside.strip("0") == "" != inside
        if 1 <= number <= len(self._values):
            self._argument = number - 1
        else:
            self._good_index = False

    def _number(self) -> int | None:
        digits = re.compile(r"[0-9]*").match(self._layout, self._pos)
        assert digits is not None, "the pattern matches everywhere"
        if len(digits[0].lstrip("0")) > 7:
            self._pos = len(self._layout)  # Go ignores the rest
            return None
        self._pos = digits.end()
        return int(digits[0]) if digits[0] else None

    def _star(self) -> int | None:
        """Return a width or precision that is an argument, or None if that is not a valid int."""
        self._pos += 1
        value = self._values[self._argument] if self._argument < len(self._values) else None
        self._argument += self._argument < len(self._values)
        good = isinstance(value, int) and not isinstance(value, bool) and abs(value) <= _NUMBER_MAX
        return int(value) if good else None  # type: ignore[arg-type]  # an int where good

    def _width(self, flags: _Flags) -> _Flags:
        if self._peek() == "*":
            width = self._star()
            self._after_index = False
            if width is None:
                raise ValueRefused("the width for * must be an integer")
            if width < 0:
                return replace(flags, width=-width, minus=True, zero=False)
            return replace(flags, width=width)
        width = self._number()
        if self._after_index and width is not None:
            self._good_index = False
        return replace(flags, width=width)

    def _precision(self, flags: _Flags) -> _Flags:
        if self._peek() != "." or self._pos + 1 >= len(self._layout):
            return flags
        self._pos += 1
        if self._after_index:
            self._good_index = False
        self._index()
        if self._peek() != "*":
            return replace(flags, precision=self._number() or 0)
        precision = self._star()
        self._after_index = False
        if precision is None or precision < 0:
            raise ValueRefused("the precision for * must be an integer that is not negative")
        return replace(flags, precision=precision)
