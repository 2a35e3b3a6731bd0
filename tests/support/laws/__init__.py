"""Ten laws that users take for granted, checked on generated stories in which features meet.

A story is a line of steps. Each step has a label, names a row, and may aim at the thing of an earlier step:

    a=learned; b=ask to forget@a; c=delete chat@b

Each fact, reply and tool in it has a made-up word. After each step, every reader reports the words that it shows. The
oracle does not model the product: it compares these sets with what the row has promised, and any other difference is a
breach. So a row says only what its user means, and meets all other features without naming them.

    oracle     the laws, and what a row may promise; begin here
    rows       what can happen
    readers    who looks afterwards
    replays    who looks back
    bystanders who must not be affected
    batches    the calls that take lists, which are compared without a story
    stories    which rows meet
    limits     the breaches that are accepted
    engine     plays and shrinks stories, and knows no feature

Sets of words show no order, ranking, budgets or races, and the learning model never errs. Other tests cover those.
"""
