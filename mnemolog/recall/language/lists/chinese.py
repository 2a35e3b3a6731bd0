"""Chinese word lists and patterns."""

from mnemolog.recall.language.lists.language import Language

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
    first_person="我",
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
        "three_days_ago": r"大前天",
        "two_days_ago": r"前天",
        "yesterday": r"昨[天日晚](?:早上|上午|下午|晚上)?",
        "today": r"今[天日早晚](?:早上|上午|下午|晚上)?",
        "ago": r"<count> ?[个個]?<unit>[以之]?前",
        "recent": r"(?:最近|过去|前)<count> ?[个個]?<unit>",
        "weekday_of_week_before_last": r"上上[个個]?<weekday>",
        "weekday_of_last_week": r"上[个個]?<weekday>",
        "before_last": r"(?:上上[个個]?(?!天)|前(?=年))<unit>",
        "last": r"(?:上[个個]?(?!天)|去(?=年))<unit>",
        "this": r"(?:[这這本][个個]?|今(?=年))<unit>",
        "weekday": r"(?:[这這本][个個]?)?<weekday>",
    },
    coming={
        "in_three_days": r"大[后後]天",
        "in_two_days": r"[后後]天",
        "tomorrow": r"明[天日早晚]",
        "in": r"<count> ?[个個]?<unit>[以之]?[后後]",
        "day_of_month": r"(?<!月)<day>[日号號](?![线線楼樓])",
        "weekday_of_this_week": r"[这這本][个個]?<weekday>",
        "weekday_of_next_week": r"(?<!下)下[个個]?<weekday>",
        "next_weekend": r"(?<!下)下[个個]?[周週]末",
        "weekday": r"(?<!下)(?<!下[个個])<weekday>",
        "weekend": r"(?<![上下])(?<![上下][个個])[周週]末",
    },
    coming_words="今天 今日 今早 今晚 明天 明日 明早 明晚 后 後 周末 週末",
    recalling="""知道 了解 瞭解 认识 認識 记住 記得 記住 记忆 記憶 保存 对 對 对于 關於 有关 信息 资料 資料 情况 是 所有
        一切 之前 以前 目前 到 为止 现在 已经 曾经 历史 记录 介绍 描述 列出 请 自己""",
    about_person=r"(?:知道|[了瞭]解|认识|認識|[记記][得住]).*我(?![们們])|(?:[对對]|关于|關於|有关)我.*(?:知道|[了瞭]解|[记記])"
    r"|我是[谁誰]|(?:介绍|描述)(?:一下)?我|你.*[记記][得住].*(?:什么|什麼|哪些)",
    about_talk=r"(?:我|咱).*(?:聊|[说說谈談讲]|讨论|討論|告诉你)[过過了].*(?:什么|什麼|啥|哪些)|(?:总结|回顾).*(?:对话|聊天)",
    about_plans=r"安排|计划|計劃|日程|行程|待办|我.*(?:[要有得该].*(?:什么|什麼|啥|哪|[吗嗎]))|^(?:有什么事|呢)$",
    requests=r"什么|什麼|[谁誰哪几幾请請帮幫]|怎么|怎麼|多少|推[荐薦]|[给給]我|[吗嗎呢]$",
)
