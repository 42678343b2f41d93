// Runs stages of a Jenkinsfile without Jenkins: groovy jenkinsfile.groovy FILE [STAGE...]
//
// It knows which directives and steps the declarative syntax allows in each place, as far as our Jenkinsfile uses them, and fails for any other. It runs
// the `sh` steps for real. A credential's variables come from the environment.

class Block {
    static final ALLOWED = [
        file       : ['pipeline'],
        pipeline   : ['agent', 'options', 'environment', 'stages', 'post'],
        options    : ['timeout', 'disableConcurrentBuilds'],
        environment: [],
        stages     : ['stage'],
        stage      : ['when', 'steps', 'post'],
        when       : ['branch'],
        steps      : ['sh', 'archiveArtifacts', 'withCredentials', 'usernamePassword', 'file'],
    ]
    static List<String> chosen
    static Map<String, String> environment = [:]
    static List<String> seen = []

    private final String place
    private final boolean runs // whether the steps inside are executed

    Block(String place, boolean runs) {
        this.@place = place
        this.@runs = runs
    }

    def getProperty(String name) { name == 'any' ? name : super.getProperty(name) }

    void setProperty(String name, value) {
        if (this.@place != 'environment') throw new IllegalArgumentException("$name = … does not belong into ${this.@place}")
        environment[name] = value as String
    }

    def invokeMethod(String name, arguments) {
        if (!(name in ALLOWED[this.@place])) throw new IllegalArgumentException("$name does not belong into ${this.@place}")
        def all = arguments as List
        def body = all && all[-1] instanceof Closure ? all[-1] : null
        switch (name) {
            case 'sh': if (this.@runs) execute(all[0] as String); return
            case 'usernamePassword': return [all[0].usernameVariable, all[0].passwordVariable]
            case 'file': return [all[0].variable]
            case 'archiveArtifacts':
                if (this.@runs && !matches(all[0].artifacts as String)) throw new RuntimeException("no file matches ${all[0].artifacts}")
                return
            case 'withCredentials':
                def missing = all[0].flatten().findAll { !System.getenv(it as String) }
                if (this.@runs && missing) throw new RuntimeException("not in the environment: $missing")
                break
            case 'stage':
                seen << (all[0] as String)
                if (all[0] in chosen) println "[${all[0]}]"
        }
        if (body) {
            def inside = new Block(name == 'withCredentials' ? this.@place : name, name == 'stage' ? chosen.contains(all[0] as String) : this.@runs)
            body.delegate = inside
            body.resolveStrategy = Closure.DELEGATE_FIRST
            body()
        }
    }

    // Reports whether a file matches the pattern. Groovy's FileNameFinder would need Ant.
    private static boolean matches(String pattern) {
        new ProcessBuilder('bash', '-c', 'compgen -G "$1" >/dev/null', 'bash', pattern).start().waitFor() == 0
    }

    private static void execute(String command) {
        def process = new ProcessBuilder('sh', '-xe', '-c', command)
        process.environment().putAll(environment.findAll { !System.getenv(it.key) }) // so that a test can replace them
        def status = process.inheritIO().start().waitFor()
        if (status) { System.err.println "exit code $status: $command"; System.exit(status) }
    }
}

Block.chosen = args.drop(1) as List
def script = new GroovyShell(new Binding(), new org.codehaus.groovy.control.CompilerConfiguration(scriptBaseClass: DelegatingScript.name)).parse(new File(args[0]))
script.setDelegate(new Block('file', false))
script.run()
def unknown = Block.chosen - Block.seen
if (unknown) { System.err.println "the Jenkinsfile has no stage $unknown, but $Block.seen"; System.exit(1) }
