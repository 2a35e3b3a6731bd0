"""Spanish word lists and patterns."""

from mnemolog.recall.language.lists.language import Language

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
    first_person="yo mi mis soy estoy tengo vivo somos tenemos nuestro nuestra",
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
        "last_weekday": r"(?:pasado (?=\w{1,20}(?:es|do|go)\b)|(?=\w{1,20} pasado))<weekday>(?: pasado)?",
        "before_last": r"<unit> antepasad[oa]",
        "last": r"<unit> (?:pasad[oa]|anterior)",
        "this": r"est[ea] <unit>",
        "weekday": r"<weekday>",
    },
    coming={
        "in_two_days": r"pasado mañana",
        "tomorrow": r"(?<!la )(?<!cada )(?<!una )mañana",
        "day_of_month": r"el (?:día )?<day>(?! ?[%\w])",
        "in": r"(?:en|dentro de) <count> <unit>",
        "weekday_of_next_week": r"<weekday> de la (?:próxima semana|semana que viene)",
        "next_weekday": r"(?:próximo |(?=\w{1,20} (?:que viene|próximo)))<weekday>",
        "weekday": r"<weekday>",
        "next_weekend": r"próximo fin de semana",
        "weekend": r"(?:este|el) fin de semana(?! pasado)",
    },
    coming_words="hoy mañana tarde noche días semana semanas",
    recalling="""sabes sabe conoces recuerda recuerdos acuerdas aprendido guardado guardada tienes información datos
        memoria acerca dime cuéntame háblame muéstrame descríbeme decirme contarme contado mencionado discutido hasta
        ahora antes anteriormente anteriores conversaciones nuestras cosas temas""",
    about_person=r"\b(?:sabes?|conoces|recuerdas?|acuerdas|aprendido|guardado|tienes|dime|cuéntame|háblame)\b.*"
    r" (?:de|sobre) mí$|\bquién soy\b|\bme (?:conoces|recuerdas)\b|\bdescríbeme$|\bqué recuerdas\b",
    about_talk=r"^(?:\w+ ){0,3}qué\b.*\b(?:hablamos|hablado|hablando|dije|he dicho|conté|he contado|discutimos"
    r"|discutido|decidimos)\b|\bresumen?\b.*\bnuestras? conversaci",
    about_plans=r"\b(?:planes|agenda|citas?|reuniones|calendario|tareas|pendientes?)\b"
    r"|\b(?:qué|dónde|cuándo)\b.*\b(?:tengo|tenemos|tenía|debo|hago|hice|voy|toca)\b|^(?:tengo algo|estoy libre)"
    r"|^(?:y|qué hay)(?: para)?(?: el)?$",
)
