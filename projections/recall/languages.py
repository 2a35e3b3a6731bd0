"""The words for small talk and for times, as data. To add a language, add a `Language` to `LANGUAGES`.

Lists are separated by spaces, and `_` stands for a space within a phrase. Case and accents are ignored. Patterns of
times are regular expressions in lower case, with the placeholders `<count>`, `<unit>`, `<weekday>`, `<day>`, `<month>`,
`<number>` (of a month) and `<year>`.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, eq=False, kw_only=True)
class Language:
    """What recall knows of one language."""

    spaced: bool = True
    """Whether spaces separate its words."""
    greetings: str
    """Greetings and farewells."""
    thanks: str
    acknowledgements: str
    fillers: str
    """Words that may stand in small talk, and that name no subject."""
    function_words: str
    """Further words that name no subject, but make a request of small talk."""
    talking: str
    """Words for the conversation itself: "What did we discuss?" names no subject."""
    past: str
    """Further words that name no subject, and show that a question looks back."""
    since: str
    """Words that make a time last until now."""
    between: str
    """Words that make two times the ends of one period."""

    counts: str
    """The numbers from one on. Here and in the next three lists, `/` separates the forms of one entry."""
    units: str
    """Day, week, month, year, weekend."""
    weekdays: str
    months: str
    dates: tuple[str, ...]
    """The most exact first."""
    times: dict[str, str]
    """A pattern for each kind of relative time that `dates.py` knows."""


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
        r"<year>-<number>(?:-<day>)?",
        r"<day>(?:st|nd|rd|th)?\.? (?:of )?<month>(?:\.?,? ?<year>)?",
        r"<month>\.? (?:the )?<day>(?:st|nd|rd|th)?(?:,? ?<year>)?",
        r"<month>\.?,? (?:of )?<year>",
        r"(?:in|during|early|late|mid|last|of)[ -]<month>",  # Alone, "May" and "June" are often no months.
        r"(?:in|during) <year>",
    ),
    times={
        "future": r"(?:next|every|each|coming) <weekday>",
        "last_time": r"(?<!the )last time|last time we|(?:last|previous) (?=chat|conversation|talk)\w+"
        r"|(?:our|the) (?:last|previous) session|(?:leave|left) off",
        "two_days_ago": r"day before yesterday",
        "yesterday": r"yesterday(?: morning| afternoon| evening)?|last night",
        "today": r"today|this (?:morning|afternoon|evening)|tonight",
        "ago": r"<count> <unit> (?:ago|back)",
        "recent": r"(?:past|(?<=in the )last|(?<=over the )last|last(?= \w+ (?:day|week|month|year)s))"
        r" (?:<count> )?<unit>",
        "weekday_of_last_week": r"<weekday> (?:of )?last week",
        "last_weekday": r"(?:last|past) <weekday>",
        "last": r"(?:last|previous|(?:over|at|on) the(?= weekend)) <unit>",
        "this": r"this <unit>",
        "weekday": r"<weekday>(?: morning| afternoon| evening| night)?",
    },
)

GERMAN = Language(
    greetings="""hallo hi hey moin servus grüß_dich grüß_gott grüezi guten_morgen guten_tag guten_abend gute_nacht
        tschüss tschüs tschau ciao auf_wiedersehen bis_bald bis_später bis_morgen bis_dann wie_geht's wie_gehts
        wie_geht_es schönen_tag schönen_abend schönes_wochenende""",
    thanks="danke dank dankeschön danke_schön",
    acknowledgements="""ja jawohl jo nein nee nö doch gut prima toll klasse perfekt genau stimmt richtig klar
        alles_klar in_ordnung einverstanden verstanden verstehe passt gern gerne bitte weiter mach_weiter mach_das
        natürlich sicher schön wunderbar ach ach_so achso na_gut kein_problem entschuldigung geholfen hilfreich""",
    fillers="""das ist es ich du dir ihnen sehr vielen lieben herzlichen besten so und aber dann noch mal nochmal
        klingt hat für die deine hilfe auch schon na zusammen""",
    function_words="""der den dem des ein eine einen einem einer wir uns ihr sie er ihn ihm mir mich dich mein meine
        meinen meinem meiner unser unsere unserem unserer was wer wen wem wann wo warum wie welche welcher welches
        worüber worum wovon woran über um von vom mit zu zum zur in im an am auf aus bei nach vor oder nicht bin sind
        habe hab hast haben kann kannst soll sollte will alles etwas denn eigentlich da hier gib zeig erinnere""",
    talking="""gesprochen besprochen geredet gesagt erzählt erwähnt gefragt diskutiert entschieden beschlossen
        vereinbart geschrieben unterhalten sprachen sagte gespräch unterhaltung thema themen fasse fass
        zusammenfassung ging""",
    past="war waren hatte hatten gemacht passiert los erinnerst gearbeitet",
    since="seit",
    between="zwischen bis",
    counts="einem/einer/ein zwei drei/ein_paar vier fünf sechs sieben acht neun zehn elf zwölf dreizehn vierzehn",
    units="tag/tage/tagen woche/wochen monat/monate/monaten jahr/jahre/jahren wochenende",
    weekdays="montag dienstag mittwoch donnerstag freitag samstag/sonnabend sonntag",
    months="januar/jänner februar märz april mai juni juli august september oktober november dezember",
    dates=(
        r"<day>\.<number>\.<year>",
        r"am <day>\.<number>",
        r"<day>\.? ?<month>(?: <year>)?",
        r"<month> <year>",
        r"(?:im|anfang|mitte|ende) <month>",
    ),
    times={
        "future": r"(?:nächste|kommende|jede)[nmr]? <weekday>",
        "last_time": r"(?:beim |das )?letzte[sn]? (?:mal|gespräch)",
        "two_days_ago": r"vorgestern",
        "yesterday": r"gestern(?: früh| morgen| abend)?",
        "today": r"heute(?: früh| morgen| abend)?",
        "ago": r"vor <count> <unit>",
        "recent": r"den (?:letzten|vergangenen) <count> <unit>",
        "weekday_of_last_week": r"<weekday> (?:letzter|vergangener|voriger) woche",
        "last_weekday": r"(?:letzte|vergangene|vorige)[nmr]? <weekday>",
        "last": r"(?:(?:letzte|vergangene|vorige)[nmrs]?|am(?= wochenende)) <unit>",
        "this": r"diese[nmrs]? <unit>",
        "weekday": r"<weekday>",
    },
)

SPANISH = Language(
    greetings="""hola buenas buenos_días buen_día buenas_tardes buenas_noches adiós chao chau hasta_luego hasta_pronto
        hasta_mañana nos_vemos qué_tal cómo_estás cómo_está cómo_va saludos""",
    thanks="gracias",
    acknowledgements="""sí no vale bueno bien genial perfecto excelente estupendo claro de_acuerdo entendido entiendo
        exacto correcto listo dale venga por_favor porfa sigue continúa adelante hazlo de_nada por_supuesto jaja
        perdón lo_siento ya_veo""",
    fillers="muy muchas muchísimas mil y pero pues eso es está todo por la tu ayuda ya me parece suena que",
    function_words="""el los las un una unos unas lo le les te se nos yo tú él ella nosotros ellos mi mis su sus nuestro
        nuestra qué quién cuál cuáles cuándo dónde cómo de del a al en con para sobre o son soy estoy he has ha hemos
        hay puedes puedo debo algo esto este esta dame recuérdame""",
    talking="""hablamos hablado hablé hablando dije dijiste dijimos dicho conté mencioné pregunté discutimos comentamos
        decidimos acordamos charlamos tratamos conversación tema temas resume resumen""",
    past="fue era hice hicimos pasó estuvimos estábamos recuerdas",
    since="desde",
    between="entre hasta al",
    counts="un/una/uno dos/un_par_de tres/unos cuatro cinco seis siete ocho nueve diez once doce trece catorce",
    units="día/días semana/semanas mes/meses año/años fin_de_semana",
    weekdays="lunes martes miércoles jueves viernes sábado domingo",
    months="enero febrero marzo abril mayo junio julio agosto septiembre/setiembre octubre noviembre diciembre",
    dates=(
        r"<day>/<number>/<year>",
        r"<day> de <month>(?: del? <year>)?",
        r"<month> del? <year>",
        r"en <month>",
        r"en <year>",
    ),
    times={
        "future": r"(?:próximo|cada|los) <weekday>",
        "last_time": r"última (?:vez(?! que)|conversación)|vez pasada",
        "two_days_ago": r"anteayer|antier|antes de ayer",
        "yesterday": r"ayer|anoche",
        "today": r"hoy|esta (?:mañana|tarde|noche)",
        "ago": r"hace <count> <unit>",
        "recent": r"últim[oa]s? (?:<count> )?<unit>",
        "weekday_of_last_week": r"<weekday> de la semana pasada",
        "last_weekday": r"(?:pasado (?=\w+(?:es|do|go)\b)|(?=\w+ pasado))<weekday>(?: pasado)?",
        "last": r"<unit> (?:pasad[oa]|anterior)",
        "this": r"est[ea] <unit>",
        "weekday": r"<weekday>",
    },
)

FRENCH = Language(
    greetings="""bonjour bonsoir salut coucou bonne_nuit bonne_journée bonne_soirée au_revoir à_bientôt à_plus
        à_demain ça_va comment_ça_va comment_vas_tu comment_allez_vous""",
    thanks="merci",
    acknowledgements="""oui ouais non si d'accord dac bien bon parfait génial excellent entendu compris je_vois
        exactement voilà bien_sûr ça_marche vas_y allez_y continue continuez s'il_te_plaît s'il_vous_plaît stp svp
        de_rien pardon désolé volontiers nickel mdr""",
    fillers="très beaucoup mille et mais alors c est ça tout pour ton votre aide encore j ai à toi vous",
    function_words="""le la les l un une des du de d je tu il elle on nous ils elles me m te t se s moi lui mon ma mes
        notre nos ce cet cette que qu quoi qui quel quelle quels quelles quand où comment pourquoi au aux en dans sur
        avec par ou ne n pas suis sommes sont as a avons avez ont peux dois y dont donne rappelle""",
    talking="""parlé discuté dit raconté mentionné demandé décidé convenu abordé évoqué écrit parlions conversation
        discussion sujet sujets résume résumé""",
    past="était étais avait fait passé souviens travaillé",
    since="depuis",
    between="entre jusqu au",
    counts="un/une deux trois/quelques quatre cinq six sept huit neuf dix onze douze treize quatorze",
    units="jour/jours semaine/semaines mois an/ans/année/années week-end/weekend",
    weekdays="lundi mardi mercredi jeudi vendredi samedi dimanche",
    months="janvier février mars avril mai juin juillet août septembre octobre novembre décembre",
    dates=(
        r"<day>/<number>/<year>",
        r"<day>(?:er)? <month>(?: <year>)?",
        r"<month> <year>",
        r"(?:en|début|fin|mi)[ -]<month>",
        r"en <year>",
    ),
    times={
        "future": r"(?:chaque |(?=\w+ prochain))<weekday>",
        "last_time": r"dernière (?:fois(?! qu)|conversation|discussion)",
        "two_days_ago": r"avant[ -]hier",
        "yesterday": r"hier(?: matin| soir)?",
        "today": r"aujourd'hui|ce (?:matin|soir)|cet après-midi",
        "ago": r"il y a <count> <unit>",
        "recent": r"(?:<count> )?derni(?:er|ère)s <unit>",
        "weekday_of_last_week": r"<weekday> de la semaine (?:dernière|passée)",
        "last_weekday": r"<weekday> (?:dernier|passé)",
        "last": r"<unit> (?:dernier|dernière|passée?)",
        "this": r"(?:ce|cette) <unit>(?:-ci)?",
        "weekday": r"<weekday>",
    },
)

CHINESE = Language(
    spaced=False,
    greetings="""你好 您好 嗨 哈喽 哈囉 早 早上好 早安 下午好 晚上好 晚安 再见 再見 拜拜
        明天见 回头见 在吗 最近怎么样""",
    thanks="谢谢 謝謝 多谢 感谢 谢了 辛苦了",
    acknowledgements="""好 好的 行 可以 是 是的 对 對 嗯 哦 噢 哈 没错 没问题 没事 明白 知道了 懂了 了解 收到 继续 繼續
        请 不用 不是 不 不错 棒 当然 不客气 对不起 抱歉 就这样""",
    fillers="了 的 啊 呀 吧 啦 呢 吗 嗎 你 您 我 很 太 真 非常 那 就 帮助",
    function_words="""我们 我們 咱们 他 她 它 什么 什麼 啥 哪 哪些 哪里 哪儿 哪个 谁 怎么 怎么样 为什么 多少 这 這
        这个 那个 个 些 在 有 和 跟 与 都 也 还 要 会 能 给 把 一下 关于 事 事情
        内容 东西 时候 来着 帮 应该""",
    talking="聊 聊天 说 說 谈 談 讨论 討論 讲 提到 问 决定 商量 告诉 对话 话题 问题 总结 回顾",
    past="过 過 做 干 发生 记得",
    since="以来 以來 自从 自從 从 從",
    between="到 至 之间 之間",
    counts="一 二/两/兩 三/几 四 五 六 七 八 九 十 十一 十二 十三 十四",
    units="天 周/週/星期/礼拜 月 年 周末/週末",
    weekdays=" ".join(
        "/".join(week + day for week in ("周", "週", "星期", "礼拜") for day in days)
        for days in ("一", "二", "三", "四", "五", "六", "日天")
    ),
    months="一 二 三 四 五 六 七 八 九 十 十一 十二",
    dates=(
        r"(?:<year> ?年 ?)?(?:<number>|<month>) ?月 ?<day> ?[日号號]?",
        r"(?:<year> ?年 ?)?(?:<number>|<month>) ?月份?",
        r"<year> ?年",
    ),
    times={
        "future": r"[下每][个個]?<weekday>",
        "last_time": r"上一?[次回]",
        "two_days_ago": r"前天",
        "yesterday": r"昨[天日晚](?:早上|上午|下午|晚上)?",
        "today": r"今[天日早晚](?:早上|上午|下午|晚上)?",
        "ago": r"<count> ?[个個]?<unit>[以之]?前",
        "recent": r"(?:最近|过去|前)<count> ?[个個]?<unit>",
        "weekday_of_last_week": r"上[个個]?<weekday>",
        "last": r"(?:上[个個]?(?!天)|去(?=年))<unit>",
        "this": r"(?:[这這本][个個]?|今(?=年))<unit>",
        "weekday": r"(?:[这這本][个個]?)?<weekday>",
    },
)

LANGUAGES = (ENGLISH, GERMAN, SPANISH, FRENCH, CHINESE)

# Of some further languages, only the commonest small talk is known: Italian, Portuguese, Dutch, Polish, Turkish,
# Russian, Japanese and Korean, a line for each.
OTHER_GREETINGS = """buongiorno buonasera buonanotte arrivederci come_stai
    olá oi bom_dia boa_tarde boa_noite tchau tudo_bem
    hoi goedemorgen goedemiddag goedenavond doei tot_ziens
    cześć dzień_dobry dobranoc do_widzenia
    merhaba selam günaydın görüşürüz
    привет здравствуйте доброе_утро добрый_день добрый_вечер пока до_свидания как_дела
    こんにちは こんばんは おはよう おはようございます おやすみ おやすみなさい さようなら
    안녕 안녕하세요"""  # noqa: RUF001 -- Turkish has a dotless i
OTHER_ACKNOWLEDGEMENTS = """grazie grazie_mille va_bene perfetto per_favore
    obrigado obrigada muito_obrigado muito_obrigada valeu sim não
    bedankt dank_je dank_je_wel dankjewel dank_u graag
    dziękuję dzięki tak dobrze
    teşekkürler teşekkür_ederim tamam evet
    спасибо большое_спасибо спасибо_большое да нет хорошо понятно пожалуйста
    ありがとう ありがとうございます どうも はい いいえ わかりました お願いします
    감사합니다 고마워 고마워요 네 알겠습니다"""
