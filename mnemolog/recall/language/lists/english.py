"""English word lists and patterns."""

from mnemolog.recall.language.lists.language import Language

_YOU_SAID = (
    r"(?<!have )(?<!are )(?<!were )(?<!if )\byou (?:ve |had |have |just |once |\w{1,20}ly )?(?:said|told|gave|given"
    r"|wrote|written|made|sent|drew|came up|put together|(?:recommend|suggest|mention|propos|advis|list|nam|explain"
    r"|describ|show|provid|offer|outlin|draft|creat|generat|prepar|shar|pick|calculat|design|compos|translat)ed)\b"
)
"""As in "the hotel you suggested", but not in "have you suggested" or "if you made"."""
_ASKING = r"(?:remind|repeat|resend|paste|give|show|send|tell|list|name|bring|pull|find|forgot|lost|need)"

ENGLISH = Language(
    greetings="""hi hello hey heya hiya howdy yo greetings morning evening good_morning good_afternoon good_evening
        good_day good_night goodnight night bye goodbye see_you see_ya see_you_tomorrow see_you_next_time cya later
        take_care talk_soon talk_later talk_to_you how_are_you how_are_you_doing how_are_you_today how_are_things
        how's_it_going how_is_it_going how_have_you_been how's_your_day how_is_your_day what's_up whats_up sup
        nice_to_meet_you nice_to_see_you have_a_nice_day have_a_good_day have_a_great_day have_a_good_one
        have_a_nice_weekend have_a_good_weekend long_time_no_see welcome_back i'm_back how_are_you_doing_today
        how's_it_going_today how_was_your_day what's_new how_do_you_do hope_you're_well hope_you_are_well""",
    thanks="thanks thank_you thank_u thx ty tysm cheers appreciate appreciated",
    acknowledgements="""ok okay okey k kk alright all_right right yes yeah yep yup yea no nope nah sure fine good great
        cool nice perfect awesome excellent wonderful brilliant amazing fantastic lovely super sweet neat interesting
        exactly correct true indeed agreed agree absolutely definitely certainly totally of_course got_it gotcha i_see
        i_know understood understand noted makes_sense make_sense sounds_like_a_plan fair fair_enough works worked
        helps helped helpful useful done will_do do_it do_that go_on go_ahead go_for_it carry_on keep_going continue
        proceed next more tell_me_more please pls sorry my_bad oops no_problem no_worries np never_mind nevermind
        nvm welcome why_not maybe not_really not_now not_yet love_it like_it wow whoa oh ah aha hm mhm uh huh um haha
        hehe lol lmao omg yay that's_all that's_it that's_enough job_well_done good_job great_job good_idea
        good_point good_to_know lgtm""",
    fillers="""a an the i you u it that this there is are was am be s m re ll d ve t so very much lot lots many really
        just too all for and but then now again well sounds looks seems to me your help do let soon everyone
        friend mate man as always anyway quite pretty enough bunch million ton one""",
    function_words="""what which who whom whose when where why how my mine myself yours he him his she her hers its we
        us our ours they them their these those some any each every both other such been being does doing don doesn
        didn isn have has having can could shall should will would might must of in on at from by with about into
        over up down out off through during between or if than because while here also not no anything something
        everything thing things stuff else give show list get make write explain need want like know think
        main key briefly brief short quick exactly together around remind""",
    first_person="i im ive my myself we our",
    talking="""talk talked talking discuss discussed discussing discussion discussions say said saying tell told
        telling mention mentioned ask asked asking chat chats chatted chatting conversation conversations speak spoke
        spoken speaking decide decided decision decisions agree agreed cover covered wrote message messages topic
        topics subject subjects question questions summarize summarise summary recap go_over went_over bring_up
        brought_up come_up came_up share shared""",
    past="did was were had happen happened remember recall work worked working earlier back",
    since="since",
    between="between from to until till through",
    counts="one/a/an two/a_couple_of three/a_few four five six seven eight nine ten eleven twelve thirteen fourteen",
    units="day/days week/weeks month/months year/years weekend/weekends",
    weekdays="monday tuesday wednesday thursday friday saturday sunday",
    months="""january/jan february/feb march/mar april/apr may june/jun july/jul august/aug september/sep/sept
        october/oct november/nov december/dec""",
    dates=(
        r"<year>[./] ?<number>[./] ?<day>",
        r"<year>-<number>(?:-<day>)?",
        r"<day>(?:st|nd|rd|th)?\.? (?:of )?<month>(?:\.?,? ?<year>)?",
        r"<month>\.? (?:the )?<day>(?:st|nd|rd|th)?(?:,? ?<year>)?",
        r"<month>\.?,? (?:of )?<year>",
        r"(?:in|during|early|late|mid|last|of)[ -]<month>",  # On their own, "May" and "June" are often not months.
        r"(?:in|during) <year>",
    ),
    times={
        "future": r"(?:next|every|each|coming) <weekday>",
        "last_time": r"(?<!the )last time|last time we|(?:last|previous) (?=chat|conversation|talk)\w+"
        r"|(?:our|the) (?:last|previous) session|(?:leave|left) off",
        "two_days_ago": r"day before yesterday",
        "yesterday": r"yesterday(?: morning| afternoon| evening)?|last night",
        "today": r"today|this (?:morning|afternoon|evening)|tonight",
        "before_last": r"<unit> before last",
        "ago": r"<count> <unit> (?:ago|back)",
        "recent": r"(?:past|(?<=in the )last|(?<=over the )last|last(?= \w+ (?:day|week|month|year)s))"
        r" (?:<count> )?<unit>",
        "weekday_of_last_week": r"(?:last week,? (?:on )?|(?=\w{1,20} (?:of )?last week))"
        r"<weekday>(?: (?:of )?last week)?",
        "last_weekday": r"(?:last|past) <weekday>",
        "last": r"(?:last|previous|(?:over|at|on) the(?= weekend)) <unit>",
        "this": r"this <unit>",
        "weekday": r"<weekday>(?: morning| afternoon| evening| night)?",
    },
    coming={
        "in_two_days": r"day after tomorrow",
        "tomorrow": r"tomorr?ow|tommorr?ow|tmrw?",
        "day_of_month": r"(?:the|on|from|(?=\w{1,20} of this month)) ?<day>(?:st|nd|rd|th)"
        r"(?: of this month|(?! (?!(?:at|in|on|to|for|from|with|and|but|so|or|i|we|is|please)\b)[a-z]))",
        "in": r"in <count> <unit>",
        "from_now": r"<count> <unit> from now",
        "weekday_of_next_week": r"(?:next week,? (?:on )?|(?=\w{1,20} (?:of )?next week))"
        r"<weekday>(?: (?:of )?next week)?",
        "next_weekday": r"next <weekday>",
        "weekday": r"<weekday>",
        "next_weekend": r"next weekend",
        "weekend": r"(?:this|the|coming|upcoming) weekend",
    },
    coming_words="""today tonight morning afternoon evening tomorrow tomorow tommorow tommorrow tmr tmrw days week
        weeks weekend""",
    recalling="""known knows learn learned learnt remembered memorized memorised memory memories store stored save saved
        keep kept noted notes record records recorded gathered collected found got info information facts fact details
        data knowledge profile personal describe description overview rundown display view see check retrieve history
        past previous previously prior last recent recently lately far already ever yet currently current until till
        point time times moment session sessions interactions exchanges regarding based actually still whole entire
        full complete user person before preferences""",
    about_person=r"\b(?:what|everything|anything)\b.*\byou <verb> about me\b"
    r"|\b(?:know\w*|rememb\w+|recall|learn\w*|tell|told|said|shared?|mentioned|stored?|saved?|have|got"
    r"|info\w*|facts?|details|data|memor\w+|notes|summar\w+|everything)\b.* (?:about|of|on|regarding) (?:me|myself)\b"
    r"|\b(?:do you (?:\w+ )?(?:know|remember|recall)|^remember|describe) (?:me|myself)\b|\bwho (?:am i|i am)\b"
    r"|\b(?:what|everything|anything|all)\b.*\byou (?:\w+ )?"
    r"(?:remember|recall|memori[sz]ed|stored|saved|learn(?:ed|t))\b"
    r"|\b(?:what|which|show|list|display|summar\w+)\b.*"
    r" (?:memories|(?:your|my) memory|my (?:profile|preferences))\b",
    about_own_fact=r"(?:wh\w+|how)(?: \w+)? (?:(?:is|are|was|s) (?:my|our)(?: \w+){1,3}|(?:do|did|am) i(?: \w+){0,2})",
    about_talk=r"\b(?:what|which)\b.*\b(?:did|have|had|were|was) (?:we|i|you and i)\b.*"
    r"\b(?:talk|discuss|sa[yi]|t[eo]l[ld]|mention|ask|chat|sp[eo]|decide|agree|cover|share|work)(?<!\bto ....)"
    r"|(?:^what|\b(?:remind|remember|recall|tell|show|list|summar\w+|recap))\b.*\b(?:we|i) (?:\w+ ){0,2}"
    r"(?:talk(?:ed|ing)|discuss(?:ed|ing)|said|told|mentioned|asked|chatted|spoken?|decided|agreed|covered|shared)\b"
    r"|\b(?:what|remind|remember|recall|show|list|summar\w+|recap|overview)\b.*"
    r"\b(?:our|my|past|previous|earlier) (?:\w+ )?(?:conversation|chat|discussion|talk|interaction)s?\b"
    r"|\b(?:summari[sz]e|recap) (?:the|this) (?:conversation|chat)|\b(?:conversation|chat) (?:history|summary)\b",
    about_plans=r"\b(?:plan(?:s|ned)|schedul\w+|agenda|calendar|appointments?|meetings?|reminders?|to ?dos?|tasks)\b"
    r"|\b(?:do|did|am|was|are|were|have|must|should|will) (?:i|we)\b"
    r"|\b(?:what|where|when|if|anything|things(?: that)?) (?:i|we)\b"
    r"|\b(?:what|anything)\b.*\b(?:happening|going on|coming up|due|lined up|in store)\b|\blooks? like(?: for me)?$"
    r"|^(?:and|(?:and )?(?:what|how) about|(?:is there )?anything|what i?s on)(?: (?:on|for))*$",
    about_answer=(
        # "Which hotel did you pick?", "Didn't you say…?", "your earlier answer"
        r"\b(?:what|which|who|where|when|why|how)\b.*\bdid you\b"
        r"|\bdid(?:n t)? you (?:say|tell|recommend|suggest|mention)\b|\btell me again\b"
        r"|\byour (?:earlier|previous|last) (?:answer|reply|suggestion|recommendation)\b"
        # "What was the book you mentioned?", "You gave me a recipe. Show it again."
        rf"|(?:\b(?:what|which|who|where) (?:\w+ ){{0,3}}(?:was|were|is|s)|\b{_ASKING}|\bremember|\brecall)\b"
        rf".*{_YOU_SAID}"
        rf"|{_YOU_SAID}(?s:.*)\b(?:remind me|again|once more|(?:what|which|who) (?:\w+ )?(?:was|were|did))\b"
        # "What were your tips?", "Give me that query again", "What was the third option?"
        r"|\b(?:(?:what|which|who) (?:\w+ )?(?:was|were|did)|remind me|repeat|resend)\b.*\byour\b"
        r"|\b(?:give|show|send|paste|tell|see|have|need) (?:me |us )?(?:that|those|the|your)\b.*\b(?:again|once more)\b"
        r"|\b(?:was|were) the (?:first|second|third|fourth|fifth|last|other|\d{1,3}\w\w) (?:\w+ )?"
        r"(?:option|suggestion|recommendation|tip|idea|step|point|alternative)s?\b"
        # "In our last chat about Porto, what was the hotel?"
        r"|\b(?:previous|last|earlier) (?:chat|conversation)\b(?s:.*)\b(?:remind me|confirm|what was|what did)\b"
    ),
    asking_again="""recommend recommended recommendation recommendations suggest suggested suggestion suggestions advice
        advise advised propose proposed gave given provided listed named explained showed made sent send paste repeat
        resend once more previous previously last time first second third fourth fifth option options wondering
        whole entire full complete""",
)
