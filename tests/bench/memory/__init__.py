"""Whether the memory of one agent levels off over 60,000 mixed runs, and what holds it."""
