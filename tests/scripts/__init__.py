"""A differential search: does a script get the same result from prime as in its checkout, or does prime say why not?

`habits.py` has what real scripts do, and `slips.py` has the mistakes that users make when they port them. `cases.py`
draws a script and its job from a seed, `checkout.py` runs the script directly, `cluster.py` runs it through any `prime`
program, and `oracle.py` compares the two. None imports prime.
"""
