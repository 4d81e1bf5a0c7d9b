"""A user's formula for a study, such as `(boards - 1)^2 / boards`. It is arithmetic, and can run no other code."""

from __future__ import annotations

import ast
import math
import operator
from collections.abc import Callable, Mapping
from typing import Any

from ...util.toml_reader import spelling_hint

MAX_FACTORIAL = 10_000
OPERATORS: Mapping[type, Callable[..., float]] = {
    ast.Add: operator.add, ast.Sub: operator.sub, ast.Mult: operator.mul, ast.Div: operator.truediv, ast.Pow: math.pow,
    ast.FloorDiv: operator.floordiv, ast.Mod: operator.mod, ast.USub: operator.neg, ast.UAdd: operator.pos,
}  # fmt: skip
CONSTANTS = {"e": math.e, "pi": math.pi}


def _to_count(value: float) -> int:
    if value != int(value) or value > MAX_FACTORIAL:
        raise ValueError(f"{value:g} is no whole number up to {MAX_FACTORIAL}")
    return int(value)


FUNCTIONS: Mapping[str, Callable[..., float]] = {
    **{name: getattr(math, name) for name in ("ceil", "erf", "exp", "floor", "log", "log2", "log10", "sqrt")},
    "ln": math.log,
    "abs": abs,
    "min": min,
    "max": max,
    "comb": lambda total, chosen: math.comb(_to_count(total), _to_count(chosen)),
    "factorial": lambda count: math.factorial(_to_count(count)),
}


class FormulaError(Exception):
    """The formula is wrong whatever the values are."""


def evaluate_formula(text: str, variables: Mapping[str, float]) -> float | None:
    """Returns None where the formula has no value, as at a division by zero. variables: their names may have dots."""
    try:
        tree = ast.parse(text.strip().replace("^", "**"), mode="eval")
    except (SyntaxError, ValueError, RecursionError):
        raise FormulaError("this is no formula; allowed: one such as (boards - 1)^2 / boards") from None
    try:
        value = _evaluate(tree.body, {**CONSTANTS, **variables})
    except (ArithmeticError, ValueError):
        return None
    except TypeError as error:
        raise FormulaError(f"a function has the wrong number of arguments: {error}") from None
    return value if math.isfinite(value) else None


def _evaluate(node: Any, variables: Mapping[str, float]) -> float:
    text = ast.unparse(node)
    if isinstance(node, ast.Constant) and isinstance(node.value, int | float):
        return float(node.value)
    if isinstance(node, ast.Name | ast.Attribute | ast.Subscript):
        if text not in variables:
            hint = spelling_hint(text, variables)
            raise FormulaError(f"unknown name {text!r}{hint}; allowed: {', '.join(variables)}")
        return float(variables[text])
    if isinstance(node, ast.BinOp | ast.UnaryOp) and type(node.op) in OPERATORS:
        operands = (node.left, node.right) if isinstance(node, ast.BinOp) else (node.operand,)
        return OPERATORS[type(node.op)](*(_evaluate(operand, variables) for operand in operands))
    if isinstance(node, ast.Call) and ast.unparse(node.func) in FUNCTIONS and not node.keywords:
        return float(FUNCTIONS[ast.unparse(node.func)](*(_evaluate(argument, variables) for argument in node.args)))
    raise FormulaError(f"cannot compute {text!r}; allowed: + - * / ^ and {', '.join(FUNCTIONS)}")
