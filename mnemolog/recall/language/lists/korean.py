"""Korean word lists and patterns."""

from mnemolog.recall.language.lists.language import Language

_WORD_START = "(?<![가-힣])"

# Korean attaches endings to stems, so both are listed as sequences of syllables.
KOREAN = Language(
    spaced=False,
    greetings="""안녕 안녕히_가 안녕히_계 안녕히_주무 하이 여보세요 반가워 반갑 처음_뵙겠 좋은_아침 좋은_하루 좋은_밤
        좋은_주말 잘_자 잘_가 잘_있어 잘_지내 잘_지냈 오랜만 또_봐 또_만나 내일_봐 다음에_봐 나중에_봐 바이 굿모닝
        굿나잇 수고 잘_부탁""",
    thanks="감사 고마워 고맙 고마웠 땡큐 도움이_됐 도움이_되었",
    acknowledgements="""네 넵 예 응 어 음 아 오 와 그래 그렇 그럼 맞아 맞습 맞네 아니 아뇨 알겠 알았 좋아 좋네 좋습 괜찮
        오케이 물론 당연 최고 완벽 대박 계속 부탁 미안 죄송 천만에 이해했 ㅋ ㅎ ㅇ ㅠ ㅜ""",
    fillers="""요 하세요 세요 하십니까 십시오 합니다 습니다 니다 입니다 드립니다 드려요 해 했 하셨 하 어 아 다 야 죠 지
        군 구나 이야 이에요 보내 되세요 주세요 줘 정말 진짜 너무 아주 많이 대단히 다들 여러분""",
    function_words="""나 내 난 날 저 제 우리 저희 너 넌 니 당신 뭐 뭘 무엇 무슨 어떤 어느 누구 언제 어디 왜 어떻게
        은 는 이 가 을 를 에 에서 에게 한테 께 의 도 만 로 으로 과 랑 이랑 하고 고 라고 들 대해 대해서 대한 관해 관한
        것 거 게 걸 건 일 내용 좀 다시 모두 전부 같이 함께 알려 보여 줄래 주 수 있 없 할 한 해야 돼 되 까 습니까
        나요 냐 는지 더라 인 였 었 았 던 서 자 봐""",
    first_person="나는 저는 내가 제가 우리 저희",
    talking="얘기 이야기 대화 말 말씀 논의 상의 의논 결정 정했 물어 질문 언급 주제 요약 정리 나눴 나눈 나누 채팅",
    past="했 었 았 였 던 더라 기억",
    since="부터 이후 이래",
    between="까지 사이",
    counts="일/한 이/두 삼/세/몇 사/네 오/다섯 육/여섯 칠/일곱 팔/여덟 구/아홉 십/열 십일 십이 십삼 십사",
    units="일 주/주일 달/개월 년/해 주말",
    weekdays=" ".join(f"{day}요일" for day in "월화수목금토일"),
    months="일 이 삼 사 오 유 칠 팔 구 시 십일 십이",
    dates=(
        r"(?:<year> ?년 ?)?<number> ?월 ?<day> ?일",
        r"(?:<year> ?년 ?)?<number> ?월",
        r"<year> ?년",
    ),
    times={
        "future": r"(?:다음 ?주?|담주|매주|오는) ?<weekday>",
        "last_time": r"(?:지난 ?번|저번)(?! ?(?:주(?!제)|달|.요일))|(?:지난|마지막|이전) ?(?=대화)",
        "three_days_ago": r"그끄(?:저께|제)|사흘 ?전",
        "two_days_ago": r"그저께|그제(?![서야])|이틀 ?전",
        "yesterday": r"어제|어저께|어젯밤|지난 ?밤|하루 ?전",
        "today": r"오늘",
        "ago": rf"{_WORD_START}<count> ?<unit> ?전",
        "recent": r"(?:지난|최근) ?<count> ?<unit>(?: ?동안|간)?",
        "weekday_of_week_before_last": r"(?:지지난|저저번) ?주 ?<weekday>",
        "weekday_of_last_week": r"(?:지난|저번) ?주 ?<weekday>",
        "last_weekday": r"(?:지난|저번) ?<weekday>",
        "before_last": r"(?:지지난 ?|저저번 ?|재작(?=년))<unit>",
        "last": r"(?:(?:지난|저번) ?(?:주 (?=주말))?(?!일)|작(?=년))<unit>",
        "this": r"(?:이번 ?(?!일)|올(?=해))<unit>(?! ?.요일)",
        "weekday": r"(?:이번 ?주? ?)?<weekday>",
    },
    coming={
        "in_three_days": r"글피|사흘 ?[뒤후]",
        "in_two_days": r"(?:내일 ?)?모레|이틀 ?[뒤후]",
        "tomorrow": rf"{_WORD_START}(?:내일|낼(?= (?!수|게|거)))",
        "in": rf"{_WORD_START}<count> ?<unit> ?[뒤후]",
        "day_of_month": r"(?<!달 )<day>일(?=[에은날]| .요일)",
        "weekday_of_this_week": r"이번 ?주 ?<weekday>",
        "weekday_of_next_week": r"(?<!다)(?:다음 ?주|담주) ?<weekday>",
        "next_weekday": r"다음 ?<weekday>",
        "weekday": r"(?<!다음 주 )(?<!다음주 )<weekday>",
        "next_weekend": r"다음 ?(?:주 )?주말",
        "weekend": r"(?<!지난 )(?<!지난)(?<!저번 )주말",
    },
    coming_words="오늘 내일 낼 모레 글피 뒤 후 주말",
    recalling="""알 아는 아 기억 저장 정보 기록 배운 지금 지금까지 여태 그동안 이전 예전 전 최근 자신 얼마나 소개 설명
        계세요 계신 시 셨 라 야 인지 였""",
    about_person=r"(?:나|저)(?:에대|에관|를).*(?:[알아]|기억|말해|정보)|날(?:기억|[알아])|(?:나는|난|내가|저는|제가)누구"
    r"|^(?:너는?|넌)?(?:뭘|뭐|무엇을)기억",
    about_talk=r"^(?:우리[가는]?|[내제]가|너(?:랑|한테|에게)|지금까지의?|여태|그동안|(?:이|예)?전에?|최근에?)*"
    r"(?:(?:무슨|어떤|뭐|뭘|무엇).*(?:얘기|이야기|대화|말).*(?:했|나눴)|(?:나눈|한|했던)?(?:대화|얘기|이야기).*(?:요약|정리))",
    about_plans=r"일정|스케줄|계획|약속|할일|(?:뭐|뭘|무엇|무슨).*(?:해야|하기로|있|했)|^[은는]요?$",
    requests=r"뭐|뭘|무엇|무슨|누구|언제|어디|어떤|어떻게|얼마|몇|(?:줘요?|주세요|줄래요?|까요?|나요|싶어요?)$",
)
