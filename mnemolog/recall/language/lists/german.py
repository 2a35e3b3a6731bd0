"""German word lists and patterns."""

from mnemolog.recall.language.lists.language import Language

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
    first_person="ich mein meine meinen meinem meiner wir unser unsere unseren unserem unserer",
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
        "before_last": r"vorletzte[nmrs]? <unit>",
        "last": r"(?:(?:letzte|vergangene|vorige)[nmrs]?|am(?= wochenende)) <unit>",
        "this": r"diese[nmrs]? <unit>",
        "weekday": r"<weekday>",
    },
    coming={
        "in_two_days": r"übermorgen",
        "tomorrow": r"(?<!guten )(?<!am )(?<!jeden )(?<!der )(?<!den )(?<!tag )(?<!woch )morgen",
        "day_of_month": r"am <day>\.",
        "in": r"in <count> <unit>",
        "weekday_of_next_week": r"(?:nächste woche (?:am )?|(?=\w{1,20} nächster woche))<weekday>(?: nächster woche)?",
        "next_weekday": r"nächste[nmr]? <weekday>",
        "weekday": r"<weekday>(?:morgen|vormittag|mittag|nachmittag|abend)?",
        "next_weekend": r"nächste[ns] wochenende",
        "weekend": r"(?:am|diese[sm]|kommende[ns]) wochenende",
    },
    coming_words="heute morgen übermorgen tagen woche wochen wochenende",
    recalling="""weißt wissen kennst kennen erinnern erinnerungen gemerkt gespeichert gelernt erfahren informationen
        infos daten fakten gedächtnis beschreibe beschreib erzähl erzähle sag sage zeige nenne liste bisher bislang
        bisherigen bisherige bereits früher früheren letzten zuletzt jetzt gespräche gesprächen unterhaltungen unseren
        deinem alle bitte""",
    about_person=r"\b(?:weißt|wissen|hast|haben|erzähl\w*|info\w+)\b.* (?:über mich|von mir)\b"
    r"|\bwer (?:bin ich|ich bin)\b"
    r"|\büber mich (?:weißt|wissen|gespeichert)|\b(?:kennst du|beschreibe?) mich\b|\berinnerst du dich\b.*\ban mich\b"
    r"|\bworan erinnerst\b|\bwas hast du\b.*\bgemerkt\b",
    about_own_fact=r"(?:was|wer|wie|wo|wann)(?: \w+){1,2} (?:ich|meine? \w+)",
    about_talk=r"\b(?:was|welche|wor\w+|wovon)\b.*\b(?:wir|ich)\b.*"
    r"\b(?:[gb]esprochen|geredet|gesagt|erzählt|erwähnt|gefragt|diskutiert|entschieden|beschlossen|unterhalten)\b"
    r"|\b(?:fasse?|zusammenfassung)\b.*\bunser.*\b(?:gespräch|unterhaltung)",
    about_plans=r"\b(?:termine?|pläne|geplant|kalender|aufgaben)\b|\bsteht\b.*\ban\b"
    r"|\b(?:habe?|haben|muss|müssen|mache|machen|bin|sind|hatte|war|wollte) (?:ich|wir)\b"
    r"|^(?:und|was ist(?: mit| los)?)(?: am)?$",
)
