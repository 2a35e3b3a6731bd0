"""French word lists and patterns."""

from mnemolog.recall.language.lists.language import Language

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
    first_person="je j mon ma mes nous notre nos",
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
        "future": r"(?:chaque |(?=\w{1,20} prochain))<weekday>",
        "last_time": r"dernière (?:fois(?! qu)|conversation|discussion)",
        "two_days_ago": r"avant[ -]hier",
        "yesterday": r"hier(?: matin| soir)?",
        "today": r"aujourd'hui|ce (?:matin|soir)|cet après-midi",
        "ago": r"il y a <count> <unit>",
        "recent": r"(?:<count> )?derni(?:er|ère)s <unit>",
        "weekday_of_last_week": r"<weekday> de la semaine (?:dernière|passée)",
        "last_weekday": r"<weekday> (?:dernier|passé)",
        "before_last": r"avant-derni(?:er|ère) <unit>",
        "last": r"<unit> (?:dernier|dernière|passée?)",
        "this": r"(?:ce|cette) <unit>(?:-ci)?",
        "weekday": r"<weekday>",
    },
    coming={
        "in_two_days": r"après[ -]demain",
        "tomorrow": r"demain",
        "day_of_month": r"le <day>(?! ?[%\w])",
        "in": r"dans <count> <unit>",
        "weekday_of_next_week": r"<weekday> de la semaine prochaine",
        "next_weekday": r"<weekday> prochain",
        "weekday": r"<weekday>",
        "next_weekend": r"week-?end prochain",
        "weekend": r"ce week-?end",
    },
    coming_words="aujourd'hui matin soir midi demain jours semaine semaines week weekend",
    recalling="""sais savez connais connaissez souvenez souvenirs rappelles retenu appris enregistré informations infos
        données mémoire propos dis dites dire parle décris montre déjà jusqu ici présent maintenant avant précédemment
        précédentes conversations discussions choses""",
    about_person=r"\b(?:sais|savez|connais|souviens|souvenez|rappelles|retenu|appris|info\w+|parle|dire)\b.*"
    r" (?:(?:de|sur) moi|à mon sujet)\b|\bqui (?:suis je|je suis)\b|\bme connais|\bdécris moi$|\bquoi te souviens\b",
    about_talk=r"\b(?:quoi|que?|quels?)\b.*\b(?:nous|on|je|j)\b.*\b(?:parlions|(?:a|ai|avons)\b.*"
    r"\b(?:parlé|discuté|dit|raconté|décidé|abordé))\b|\b(?:quoi|qu|quels?)\b.*\b(?:ai je|avons nous|a t on)\b.*"
    r"\b(?:parlé|discuté|dit|raconté|décidé|abordé)\b|\brésume\b.*\b(?:notre|nos) (?:conversation|discussion)",
    about_plans=r"\b(?:prévus?|programme|planning|agenda|rendez vous|réunions|tâches)\b"
    r"|\b(?:ai|dois|suis|fais) je\b|\b(?:que?|quoi|où) (?:je|j|on|nous)\b|^et(?: pour)?$",
)
